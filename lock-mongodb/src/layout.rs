//! Creates the collection, and rejects one on which locks would not exclude each other.

use futures_util::TryStreamExt as _;
use lock_core::backend::{BackendError, BackendErrorCause};
use mongodb::bson::{Document, doc};
use mongodb::error::Error;

use crate::connection::{Server, Target};
use crate::documents::{check_durable, durable};
use crate::error::needing;

/// The options of a collection that break locks, and what each one does.
const UNSAFE_OPTIONS: [(&str, &str); 4] = [
    (
        "collation",
        "has a collation, so different lock names could be treated as the same lock",
    ),
    ("capped", "is capped, so it would delete held locks"),
    ("viewOn", "is a view"),
    ("timeseries", "is a time series"),
];

/// The states of a collection that is not unsafe.
#[derive(PartialEq, Eq)]
pub(crate) enum Layout {
    Missing,
    WithoutCleanup,
    Complete,
}

/// Creating the index creates the collection too.
pub(crate) async fn create(server: &Server) -> Result<(), BackendError> {
    let name = &server.url().collection;
    match inspect(server).await? {
        Layout::Complete => return Ok(()),
        Layout::Missing => {}
        Layout::WithoutCleanup => {
            let foreign = doc! { "$nor": [{ "record": { "$regex": "\"fencelock\":" } }] };
            let find = doc! { "find": name, "filter": foreign, "limit": 1 };
            if !list(server, find, "find").await?.is_empty() {
                let text = format!(
                    "the collection {name} has other data besides locks, which the TTL index \
                     for old locks could delete"
                );
                return Err(
                    BackendError::permanent(text).with_advice("name another collection in the URL")
                );
            }
        }
    }
    let command = doc! {
        "createIndexes": name,
        "indexes": [{ "name": "cleanup", "key": cleanup_key(), "expireAfterSeconds": 0 }],
        "writeConcern": durable(),
    };
    check_durable(&server.command(command, "createIndex").await?)
}

/// Fails if the collection is missing or unsafe. MongoDB would create it with the first write. But
/// a typo in the URL of one service must not give it locks of its own.
pub(crate) async fn check(server: &Server) -> Result<Layout, BackendError> {
    let layout = inspect(server).await?;
    if layout == Layout::Missing {
        let error =
            BackendError::permanent(format!("the collection {} does not exist", server.url()));
        return Err(error
            .with_cause(BackendErrorCause::MissingTable)
            .with_advice("run `fencelock init`, or call `create_collection` or `Store::set_up`"));
    }
    Ok(layout)
}

async fn inspect(server: &Server) -> Result<Layout, BackendError> {
    let name = &server.url().collection;
    let collections = doc! { "listCollections": 1, "filter": { "name": name } };
    let Some(collection) = list(server, collections, "listCollections").await?.pop() else {
        return Ok(Layout::Missing);
    };
    let refuse = |flaw| {
        let error = BackendError::permanent(format!("the collection {name} {flaw}"));
        Err(error.with_advice(
            "drop the collection and run `fencelock init`, or name another one in the URL",
        ))
    };
    let options = collection.get_document("options").ok();
    let is_set = |(option, _): &&(&str, _)| options.is_some_and(|it| it.contains_key(option));
    if let Some((_, flaw)) = UNSAFE_OPTIONS.iter().find(is_set) {
        return refuse(*flaw);
    }
    let mut layout = Layout::WithoutCleanup;
    for index in list(server, doc! { "listIndexes": name }, "listIndexes").await? {
        let key = index.get_document("key").cloned().unwrap_or_default();
        let expires = index.contains_key("expireAfterSeconds");
        if expires && !key.keys().eq(cleanup_key().keys()) {
            return refuse("has a TTL index that would delete held locks");
        }
        if matches!(index.get_bool("unique"), Ok(true)) && !key.contains_key("_id") {
            return refuse("has a unique index that could cause duplicate key errors for locks");
        }
        if expires {
            layout = Layout::Complete;
        }
    }
    Ok(layout)
}

fn cleanup_key() -> Document {
    doc! { "delete_after": 1 }
}

async fn list(
    server: &Server,
    command: Document,
    action: &'static str,
) -> Result<Vec<Document>, BackendError> {
    let all = async move |target: Target| -> Result<_, Error> {
        let cursor = target.database.run_cursor_command(command).await?;
        cursor.try_collect().await
    };
    server
        .send(async move |target| all(target).await.map_err(needing(action)))
        .await
}
