//! The change stream of the collection, for wake-ups.

use std::sync::{Arc, Weak};

use lock_core::backend::kit::{Open, warn};
use lock_core::backend::{BackendError, BackendErrorKind};
use lock_record::{ChangeFeed, REQUEST_LIMIT};
use mongodb::bson::{Document, doc};
use mongodb::change_stream::ChangeStream;
use mongodb::error::{Error, ErrorKind};
use tokio::sync::Mutex;

use crate::connection::{Connection, Server, Target};
use crate::error::{from_driver, is_not_primary, needing};

#[derive(Debug)]
pub(crate) struct Changes(pub(crate) Server);

pub(crate) struct Stream {
    /// Shared with the task of a request, which may outlive its caller.
    events: Arc<Mutex<ChangeStream<Document>>>,
    connection: Weak<Open<Connection>>,
}

impl Changes {
    async fn watch(&self, filter: Document) -> Result<Stream, BackendError> {
        let connection = self.0.connect().await?;
        if !connection.target.is_replicated {
            let what = "wake-ups on a standalone server";
            return Err(BackendError::new(BackendErrorKind::Unsupported, what));
        }
        let open = async move |target: Target| {
            // Omit the records: they contain owners, and waiters do not need them.
            let keys = doc! { "$project": { "documentKey": 1, "operationType": 1 } };
            let watch = target
                .collection
                .watch()
                .pipeline([doc! { "$match": filter }, keys]);
            // Regular empty responses show that the connection is alive.
            let watch = watch.max_await_time(REQUEST_LIMIT.div_f64(4.0));
            Ok(watch.await.map_err(of_stream)?.with_type())
        };
        let events = self.0.send(open).await.inspect_err(|error| {
            if error.kind() == BackendErrorKind::Permanent {
                warn(&format!(
                    "waiters poll, because the change stream failed: {error}"
                ));
            }
        })?;
        Ok(Stream {
            events: Arc::new(Mutex::new(events)),
            connection: Arc::downgrade(&connection),
        })
    }
}

impl ChangeFeed for Changes {
    type Stream = Stream;

    const FILTERS: bool = true;

    async fn open(&self) -> Result<Stream, BackendError> {
        self.watch(doc! {}).await
    }

    async fn open_for(&self, keys: Vec<String>) -> Result<Stream, BackendError> {
        self.watch(doc! { "documentKey._id": { "$in": keys } })
            .await
    }

    async fn next(&self, stream: &mut Stream) -> Result<Option<String>, BackendError> {
        // Otherwise the stream would keep its client alive after the kit has replaced the client.
        let connection = self.0.connect().await?;
        let has_ended = !stream.events.lock().await.is_alive();
        if has_ended || !stream.connection.ptr_eq(&Arc::downgrade(&connection)) {
            return Err(BackendError::transient("the change stream has ended"));
        }
        let events = Arc::clone(&stream.events);
        let next = async move { events.lock().await.next_if_any().await.map_err(from_driver) };
        let event = self.0.listen(&connection, next).await?.unwrap_or_default();
        let key = event.get_document("documentKey").ok();
        Ok(key.and_then(|it| it.get_str("_id").ok()).map(str::to_owned))
    }
}

/// The kit replaces the client after a denied permission, and after any error that is not
/// permanent. A server that only rejects change streams must not make held locks lose their
/// connections.
fn of_stream(error: Error) -> BackendError {
    let is_refusal = matches!(&*error.kind, ErrorKind::Command(it) if !is_not_primary(it.code));
    let error = needing("changeStream")(error);
    if is_refusal {
        return error
            .with_kind(BackendErrorKind::Permanent)
            .with_cause(None);
    }
    error
}
