//! Connections that the application opened.

use futures_util::future::BoxFuture;
use lock_redis_core::{ExternalConnection, Failure, Reply};
use redis::aio::ConnectionLike;

use crate::connection::{failure, to_cmd, to_reply};

/// A connection of any type.
pub(crate) struct External<T> {
    connection: T,
    /// Whether it may send a request twice.
    resends: bool,
}

impl<T> External<T> {
    pub(crate) const fn new(connection: T, resends: bool) -> Self {
        Self {
            connection,
            resends,
        }
    }
}

impl<T: ConnectionLike + Clone + Send + Sync + 'static> ExternalConnection for External<T> {
    fn send<'a>(&'a self, command: &'a [&'a str]) -> BoxFuture<'a, Result<Reply, Failure>> {
        Box::pin(async move {
            let command = to_cmd(command);
            let sent = command.query_async(&mut self.connection.clone()).await;
            sent.map(to_reply).map_err(|error| {
                let failure = failure(&error);
                if self.resends {
                    failure.resent()
                } else {
                    failure
                }
            })
        })
    }
}
