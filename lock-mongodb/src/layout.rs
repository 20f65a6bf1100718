//! Creates the collection, and refuses one on which locks would not exclude each other.

use futures_util::TryStreamExt as _;
use lock_core::BackendError;
use lock_core::backend::BackendErrorCause::MissingTable;
use mongodb::bson::{Document, doc};
use mongodb::error::Error;

use crate::connection::{Server, Target};
use crate::documents::{check_durable, durable};
use crate::error::from_driver;

/// The options of a collection that break locks, and what each one does.
const UNSAFE_OPTIONS: [(&str, &str); 4] = [
    (
        "collation",
        "has a collation, so different names could be one lock",
    ),
    ("capped", "is capped, so it would delete held locks"),
    ("viewOn", "is a view"),
    ("timeseries", "is a time series"),
];

/// Creating the index creates the collection too.
pub(crate) async fn create(server: &Server) -> Result<(), BackendError> {
    match check(server).await {
        Ok(true) => return Ok(()),
        Err(error) if error.known_cause() != Some(MissingTable) => return Err(error),
        _ => {}
    }
    let command = doc! {
        "createIndexes": &server.url().collection,
        "indexes": [{ "name": "cleanup", "key": cleanup_key(), "expireAfterSeconds": 0 }],
        "writeConcern": durable(),
    };
    check_durable(&server.command(command).await?)
}

/// Fails if the collection is missing or unsafe. Returns whether it has the TTL index.
pub(crate) async fn check(server: &Server) -> Result<bool, BackendError> {
    let name = &server.url().collection;
    let collections = doc! { "listCollections": 1, "filter": { "name": name } };
    let Some(collection) = list(server, collections).await?.pop() else {
        // MongoDB would create it. But a typo in one service's URL must not give it its own locks.
        let error = BackendError::permanent(format!("the collection {name} does not exist"));
        let error = error.with_advice("run `fencelock init`, or call `create_collection`");
        return Err(error.with_cause(MissingTable));
    };
    let refuse = |flaw| {
        let error = BackendError::permanent(format!("the collection {name} {flaw}"));
        Err(error.with_advice("drop it and run `fencelock init`, or name another one in the URL"))
    };
    let options = collection.get_document("options").ok();
    let is_set = |(option, _): &&(&str, _)| options.is_some_and(|it| it.contains_key(option));
    if let Some((_, flaw)) = UNSAFE_OPTIONS.iter().find(is_set) {
        return refuse(*flaw);
    }
    let mut has_cleanup = false;
    for index in list(server, doc! { "listIndexes": name }).await? {
        let key = index.get_document("key").cloned().unwrap_or_default();
        let expires = index.contains_key("expireAfterSeconds");
        if expires && !key.keys().eq(cleanup_key().keys()) {
            return refuse("has a TTL index that would delete held locks");
        }
        if matches!(index.get_bool("unique"), Ok(true)) && !key.contains_key("_id") {
            return refuse("has a unique index that would refuse locks");
        }
        has_cleanup |= expires;
    }
    Ok(has_cleanup)
}

fn cleanup_key() -> Document {
    doc! { "delete_after": 1 }
}

async fn list(server: &Server, command: Document) -> Result<Vec<Document>, BackendError> {
    let all = async move |target: Target| -> Result<_, Error> {
        let cursor = target.database.run_cursor_command(command).await?;
        cursor.try_collect().await
    };
    server
        .send(async |target| all(target).await.map_err(from_driver))
        .await
}
