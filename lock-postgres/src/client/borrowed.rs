//! A client or a pool of the application's.
//!
//! The application may have begun a transaction on the connection, and its `ROLLBACK` would undo a
//! grant. So each statement goes out between two markers. A marker lasts until the end of its
//! transaction, and a statement that sees one does nothing.
//!
//! The whole text of a statement is sent each time. Calling one that the session does not have is
//! an error, which would abort the application's transaction.

use std::sync::Arc;

use lock_core::BackendError;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::answers::{failure, query};
use crate::driver::Row;
use crate::error::Failure;
use crate::statement::{Argument, Preamble, Text};

#[derive(Clone)]
pub(crate) enum Borrowed {
    Client(Arc<Client>),
    #[cfg(feature = "deadpool")]
    Pool(deadpool_postgres::Pool),
}

impl Borrowed {
    pub(crate) async fn run(
        &self,
        text: &Text,
        arguments: &[Argument],
    ) -> Result<Vec<Row>, Failure> {
        let text = text.with_arguments(Preamble::AvoidTransaction, arguments);
        match self {
            Self::Client(client) => run_between_markers(client, &text).await,
            #[cfg(feature = "deadpool")]
            Self::Pool(pool) => run_between_markers(&*pooled(pool).await?, &text).await,
        }
    }

    pub(crate) async fn execute(&self, text: &str) -> Result<(), Failure> {
        let executed = match self {
            Self::Client(client) => client.batch_execute(text).await,
            #[cfg(feature = "deadpool")]
            Self::Pool(pool) => pooled(pool).await?.batch_execute(text).await,
        };
        executed.map_err(failure)
    }
}

/// All three go out at once, in this order.
async fn run_between_markers(client: &Client, text: &str) -> Result<Vec<Row>, Failure> {
    let (before, rows, after) =
        tokio::join!(biased; set_marker(client), query(client, text), set_marker(client));
    let text = "the connection is in a transaction of the application: \
                end it, or give the locks connections of their own";
    match (before, rows, after) {
        (Ok(true), ..) => Err(BackendError::transient(text).into()),
        (_, Err(failure), _) => Err(failure),
        (Ok(false), Ok(rows), Ok(false)) => Ok(rows),
        // Another thread has sent its `BEGIN` between these statements, or the connection has
        // ended.
        (_, Ok(_), _) => Err(BackendError::unknown(text).into()),
    }
}

/// Returns whether the connection was in a transaction. Only in the simple protocol do a statement
/// and its own transaction begin at the same time.
async fn set_marker(client: &Client) -> Result<bool, tokio_postgres::Error> {
    let text = "SELECT now() = statement_timestamp(), set_config('fencelock.marker', 'on', true)";
    let is_alone = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0) == Some("t"),
        _ => false,
    };
    Ok(!client.simple_query(text).await?.iter().any(is_alone))
}

#[cfg(feature = "deadpool")]
async fn pooled(pool: &deadpool_postgres::Pool) -> Result<deadpool_postgres::Client, BackendError> {
    use super::answers::{cause, connect_failed};

    pool.get().await.map_err(|error| match error {
        deadpool_postgres::PoolError::Backend(error) => {
            connect_failed("the pool's server", &cause(&error), error, false)
        }
        error => BackendError::transient("the pool has no connection").with_source(error),
    })
}
