//! The commands for records. A document is `{_id: key, record, version, written, delete_after}`.
//!
//! User-supplied text is a value in a filter, or a `$literal` in a pipeline, so it is never
//! mistaken for the name of a field or an operator.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, MAX_KEY_BYTES};
use lock_record::{BatchOutcome, Draft, REQUEST_LIMIT, Stamp, Stored, WriteOutcome};
use mongodb::bson::{Bson, DateTime, Document, doc};
use mongodb::options::ReadConcern;

use crate::connection::Server;
use crate::error::{DUPLICATE_KEY, from_code, from_driver, needing, strange_answer};

/// How long a document is kept after its last entry has expired.
const DAY: Duration = Duration::from_secs(86_400);

/// The permissions for a write that may create its document.
const WRITING: &str = "insert or update";

/// The documents that a read has found, with their keys.
pub(crate) type Found = Vec<(String, Stored<i64>)>;

/// The statement of an `update` command that writes `draft`, if the document has the version
/// `expected`.
pub(crate) fn statement(
    key: &LockKey,
    expected: Option<i64>,
    version: i64,
    draft: Draft<'_>,
) -> Document {
    // If the document exists after all, the upsert fails with a duplicate key.
    let condition = expected.map_or_else(|| doc! { "$exists": false }.into(), Bson::from);
    let fields = doc! {
        "record": { "$literal": draft.text },
        "version": version,
        "written": "$$NOW",
        "delete_after": { "$add": ["$$NOW", millis(draft.lasts().saturating_add(DAY))] },
    };
    doc! {
        "q": { "_id": key.as_str(), "version": condition },
        "u": [{ "$set": fields }],
        "upsert": expected.is_none(),
    }
}

/// A statement, with the key and the text that it writes.
pub(crate) type Write = (Document, (LockKey, String));

/// Sends statements in one command, and returns for each whether it was applied.
///
/// The server only counts the statements that have found their version. If only some have, all are
/// in doubt, and lock-record reads which were applied. The driver does not retry a generic command,
/// so each statement is sent once.
pub(crate) async fn write(
    server: &Server,
    writes: Vec<Write>,
) -> Result<Vec<Result<BatchOutcome<()>, BackendError>>, BackendError> {
    let (statements, records): (Vec<Document>, Vec<_>) = writes.into_iter().unzip();
    let command = doc! {
        "update": &server.url().collection,
        "updates": statements,
        "ordered": false,
        "writeConcern": durable(),
        "maxTimeMS": millis(REQUEST_LIMIT),
    };
    let answer = server.command(command, WRITING).await?;
    check_durable(&answer)?;
    outcomes(&answer, &records)
}

/// The outcome of each statement, from the response to the `update` command for `records`.
fn outcomes(
    answer: &Document,
    records: &[(LockKey, String)],
) -> Result<Vec<Result<BatchOutcome<()>, BackendError>>, BackendError> {
    let applied = answer.get_i32("n").map_err(|_| strange_answer())?;
    let applied = usize::try_from(applied).map_err(|_| strange_answer())?;
    let errors = answer.get_array("writeErrors").into_iter().flatten();
    let errors = errors.map(|error| (number(error, "index"), number(error, "code")));
    let errors: HashMap<_, _> = errors.collect();
    let sent = (0..)
        .zip(records)
        .filter(|(index, _)| !errors.contains_key(index))
        .map(|(_, (key, text))| (key, text.as_str()));
    let without_error = BatchOutcome::counted(applied, sent, ());
    let result = |index| match errors.get(&index) {
        None => Ok(without_error.clone()),
        Some(&DUPLICATE_KEY) => Ok(WriteOutcome::Rejected.into()),
        Some(&code) => Err(from_code(code)),
    };
    Ok((0..).take(records.len()).map(result).collect())
}

/// Fails if the user may not create a document. It writes nothing.
pub(crate) async fn check_creation(server: &Server, key: &LockKey) -> Result<(), BackendError> {
    let statement = statement(key, None, 0, Draft::new("", None));
    let update = doc! { "update": &server.url().collection, "updates": [statement] };
    let command = doc! { "explain": update, "verbosity": "queryPlanner" };
    server.command(command, WRITING).await.map(drop)
}

/// The write concern of each command. With a weaker one, a write can be lost in a failover or a
/// crash.
pub(crate) fn durable() -> Document {
    doc! { "w": "majority", "j": true, "wtimeout": millis(REQUEST_LIMIT) }
}

/// Fails if the primary has applied a command, and a failover can still undo it.
pub(crate) fn check_durable(answer: &Document) -> Result<(), BackendError> {
    match answer.get("writeConcernError") {
        Some(error) => Err(from_code(number(error, "code")).with_kind(BackendErrorKind::Unknown)),
        None => Ok(()),
    }
}

pub(crate) async fn read(server: &Server, keys: &[LockKey]) -> Result<Found, BackendError> {
    let keys = Vec::from_iter(keys.iter().map(LockKey::as_str));
    find(server, doc! { "_id": { "$in": keys } }).await
}

/// The unexpired records whose key starts with `prefix`.
pub(crate) async fn list(server: &Server, prefix: &str) -> Result<Found, BackendError> {
    let end = format!("{prefix}{}", String::from(char::MAX).repeat(MAX_KEY_BYTES));
    let lasts = doc! { "$gt": ["$delete_after", { "$add": ["$$NOW", millis(DAY)] }] };
    let filter = doc! { "_id": { "$gte": prefix, "$lt": end }, "$expr": lasts };
    find(server, filter).await
}

/// A linearizable read proves that the server is still the primary, and that a majority has what it
/// returns. A standalone server rejects that level, and has no failover.
///
/// MongoDB's manual promises this only for a filter that selects one document. In the server's
/// source, `waitForLinearizableReadConcern` runs after each `find` and `getMore`, whatever the
/// filter is: it writes a no-op, and waits for a majority. So each document is fresh. Several
/// documents are not a consistent snapshot, and no caller needs that.
async fn find(server: &Server, filter: Document) -> Result<Found, BackendError> {
    server
        .send(async move |target| {
            let level = if target.is_replicated {
                ReadConcern::linearizable()
            } else {
                ReadConcern::majority()
            };
            let find = target.collection.find(filter).read_concern(level);
            // By default, the first batch has only 101 documents.
            let find = find.batch_size(u32::MAX / 2).max_time(REQUEST_LIMIT);
            let cursor = find.await.map_err(needing("find"))?;
            let found = cursor.map_ok(|document| stored(&document)).try_collect();
            found.await.map_err(from_driver)
        })
        .await
}

/// The primary's time, by the clock of `$$NOW`.
pub(crate) async fn now(server: &Server) -> Result<Stamp, BackendError> {
    let hello = server.command(doc! { "hello": 1 }, "hello").await?;
    let time = hello.get_datetime("localTime").ok();
    time.and_then(stamp).ok_or_else(strange_answer)
}

/// A document of another program gets an empty text, which lock-record reports as a conflict.
fn stored(document: &Document) -> (String, Stored<i64>) {
    let version = document.get_i64("version").ok();
    let text = version.and(document.get_str("record").ok());
    let stored = Stored::new(
        Some(text.unwrap_or_default().to_owned()),
        version.unwrap_or_default(),
        document.get_datetime("written").ok().and_then(stamp),
    );
    let key = document.get_str("_id").unwrap_or_default();
    (key.to_owned(), stored)
}

fn stamp(time: &DateTime) -> Option<Stamp> {
    Some(Stamp {
        since_epoch: Duration::from_millis(time.timestamp_millis().try_into().ok()?),
        resolution: Duration::from_millis(1),
    })
}

/// A field of an error in the server's response.
fn number(error: &Bson, field: &str) -> i32 {
    let number = error.as_document().and_then(|it| it.get_i32(field).ok());
    number.unwrap_or_default()
}

fn millis(time: Duration) -> i64 {
    time.as_millis().try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use WriteOutcome::{Applied, InDoubt, Rejected};

    use super::*;

    #[test]
    fn only_the_statements_of_a_partly_applied_batch_are_in_doubt() {
        for (applied, expected) in [(0, Rejected), (1, InDoubt), (2, Applied(()))] {
            let duplicate = doc! { "index": 1, "code": DUPLICATE_KEY };
            let response = doc! { "n": applied, "writeErrors": [duplicate] };
            let records = ["a", "b", "c"].map(|key| (LockKey::new(key).unwrap(), String::new()));
            let outcomes = outcomes(&response, &records).unwrap().into_iter();
            let outcomes = Vec::from_iter(outcomes.map(|result| result.unwrap().outcome));
            assert_eq!(outcomes, [expected, Rejected, expected]);
        }
    }
}
