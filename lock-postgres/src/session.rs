//! An open connection of our own, with its prepared statements.

use std::convert::Infallible;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use lock_core::BackendError;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_postgres::{Client, Error, Row};

use crate::argument::Argument;
use crate::pooler;
use crate::server::{Epoch, Server};
use crate::statement::{self, Statement};

/// How statements limit their wait for a row. A direct session has this setting for good.
const LIMIT_WAIT: &str = "set_config('lock_timeout', '50ms', true)";
const LIMIT_ALL_WAITS: &str = "SET lock_timeout = '50ms'";

/// How long the connection of a dropped session waits for its last replies. It may be silent.
const CLOSING: Duration = Duration::from_secs(3);

pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) epoch: Epoch,
    /// Behind a pooler, the client must not prepare statements: it numbers them, and another
    /// session may have another statement with that number.
    is_direct: bool,
    /// In the order of [`statement::ALL`].
    prepared: [OnceLock<tokio_postgres::Statement>; statement::ALL.len()],
    /// Tells the task of the connection that the session is dropped.
    _alive: oneshot::Sender<Infallible>,
}

impl Session {
    /// Opens a connection on the current runtime.
    pub(crate) async fn open(server: &Server) -> Result<Self, BackendError> {
        let epoch = server.epoch();
        let (client, mut messages) = server.open().await?;
        let (alive, dropped) = oneshot::channel();
        Handle::current().spawn(async move {
            tokio::select! {
                // The messages end when the client is dropped or the connection has failed.
                () = async { while let Some(Ok(_)) = messages.next().await {} } => {}
                () = dropped.then(|_| tokio::time::sleep(CLOSING)) => {}
            }
        });
        let is_direct = server.in_time(async {
            Ok(pooler::is_direct(&client).await
                && client.batch_execute(LIMIT_ALL_WAITS).await.is_ok())
        });
        let is_direct = is_direct.await?;
        Ok(Self {
            client,
            epoch,
            is_direct,
            prepared: Default::default(),
            _alive: alive,
        })
    }

    /// Runs a statement. Without a pooler, the server gets only its parameters and parses no text.
    pub(crate) async fn run(
        &self,
        statement: &Statement,
        arguments: &[Argument<'_>],
    ) -> Result<Vec<Row>, Error> {
        let client = &self.client;
        let mut all = statement::ALL.iter().zip(&self.prepared);
        let found = all.find(|(known, _)| known.name == statement.name);
        let Some((_, prepared)) = found.filter(|_| self.is_direct) else {
            return Box::pin(statement.run(client, arguments)).await;
        };
        let prepare = || async {
            let text = statement.text.replace(LIMIT_WAIT, "true");
            client.prepare_typed(&text, statement.types).await
        };
        let prepared = cached(prepared, prepare).await?;
        let rows = client.query_raw(prepared, arguments).await?;
        rows.try_collect().await
    }
}

/// The value of `cell`. While it is empty, each caller fetches one, because another caller that has
/// begun to may not be polled any more.
async fn cached<T, F>(cell: &OnceLock<T>, fetch: impl FnOnce() -> F) -> Result<&T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    if let Some(value) = cell.get() {
        return Ok(value);
    }
    // Boxed, because it is rare.
    let value = Box::pin(fetch()).await?;
    Ok(cell.get_or_init(|| value))
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use lock_testkit::server::{PgBouncer, PostgresServer};

    use super::*;

    /// How many statements the client has prepared after running one twice.
    async fn prepared_at(server: &PostgresServer, url: &str) -> usize {
        server.sql(include_str!("sql/table.sql"));
        let server = Server::from_url(url, None).unwrap();
        let session = Session::open(&server).await.unwrap();
        for _ in 0..2 {
            let rows = session.run(&statement::INSPECT, &[Argument::Bytes("k")]);
            assert!(rows.await.unwrap().is_empty());
        }
        let prepared = "SELECT FROM pg_prepared_statements WHERE NOT from_sql";
        let prepared = session.client.query_typed(prepared, &[]).await;
        prepared.unwrap().len()
    }

    #[tokio::test]
    async fn a_direct_connection_prepares_a_statement_once() {
        let server = PostgresServer::start();
        for mode in ["disable", "prefer"] {
            let url = format!("{}?sslmode={mode}", server.url());
            assert_eq!(prepared_at(&server, &url).await, 1, "{mode}");
        }
    }

    #[tokio::test]
    async fn a_caller_that_is_not_polled_delays_no_other_one() {
        let server = PostgresServer::start();
        server.sql(include_str!("sql/table.sql"));
        let session = Session::open(&Server::from_url(&server.url(), None).unwrap())
            .await
            .unwrap();
        let arguments = [Argument::Bytes("k"), Argument::Number(1)];
        // It stops while it prepares a statement.
        for statement in [&statement::INSPECT, &statement::LIST] {
            let run = || session.run(statement, &arguments[..statement.types.len()]);
            let mut stopped = Box::pin(run());
            assert!((&mut stopped).now_or_never().is_none());
            let other = tokio::time::timeout(Duration::from_secs(30), run()).await;
            assert!(other.unwrap().unwrap().is_empty());
            assert!(stopped.await.unwrap().is_empty());
        }
    }

    mod deployments {
        use super::*;

        #[tokio::test]
        async fn the_sessions_of_a_pooler_get_no_numbered_statements() {
            let server = PostgresServer::start();
            let pooler = PgBouncer::start(&server);
            assert_eq!(prepared_at(&server, &pooler.url()).await, 0);
        }
    }
}
