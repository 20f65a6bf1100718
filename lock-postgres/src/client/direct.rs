//! A connection that goes directly to the server. It pipelines its requests.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use async_trait::async_trait;
use futures_util::{TryFutureExt as _, TryStreamExt as _};
use lock_core::backend::Moment;
use lock_core::backend::kit::lock;
use tokio_postgres::{Error, Statement};

use super::answers::{failure, query, rows};
use super::connection::ClientConnection;
use super::pooler::announced_process;
use crate::driver::{Call, Connection};
use crate::error::Failure;
use crate::row::Row;
use crate::serial::{Serial, Wire as _};
use crate::statement::{Argument, Login, Preamble, Text, tagged};

/// Whether the user may call the functions that a parked attempt needs.
const HAS_ADVISORY_LOCKS: &str = include_str!("../sql/parts/has_advisory_locks.sql");

struct Direct {
    connection: ClientConnection,
    has_advisory_locks: bool,
    /// Prepared statements, keyed by the hash of their text. tokio-postgres numbers them, so they
    /// would collide with those of other clients behind a pooler.
    prepared: Mutex<HashMap<u64, Statement>>,
    /// Whether a reply did not belong to its request.
    is_out_of_step: AtomicBool,
}

/// Configures the session if there is no pooler. Otherwise, returns a connection that has one
/// request in flight, and restores `login` in each transaction.
pub(super) async fn set_up(
    mut connection: ClientConnection,
    login: Login,
) -> Result<Box<dyn Connection>, Failure> {
    // By default, the server replans each statement for its first five runs, which takes longer
    // than running it. No plan benefits from the argument values. Sequential scans are disabled
    // because a plan for a small table is kept after the table has grown. JIT is disabled
    // because the cost penalty of a disabled scan would trigger it.
    let process = announced_process(&connection.client)
        .await
        .unwrap_or_default();
    let set_up = format!(
        "SELECT ({HAS_ADVISORY_LOCKS}), pg_backend_pid(), \
           set_config('lock_timeout', '50ms', false), \
           set_config('client_min_messages', 'warning', false), \
           set_config('plan_cache_mode', 'force_generic_plan', false), \
           set_config('enable_seqscan', 'off', false), set_config('jit', 'off', false), \
           set_config('default_transaction_isolation', 'read committed', false) \
         WHERE pg_backend_pid() = {process}"
    );
    let sent = Moment::now();
    let reply = connection.send(&set_up).await;
    if let Some(failure) = reply.failure {
        return Err(failure);
    }
    // Behind a pooler, a row can be the reply to another client.
    let mut rows = reply.results.iter().flatten();
    let Some(row) = rows.find(|row| row.number(1) == Some(process.into())) else {
        return Ok(Box::new(Serial::start(
            connection,
            sent.elapsed(),
            Some(login),
        )));
    };
    Ok(Box::new(Direct {
        connection,
        has_advisory_locks: row.is_true(0),
        prepared: Mutex::default(),
        is_out_of_step: AtomicBool::new(false),
    }))
}

impl Direct {
    fn prepared(&self) -> MutexGuard<'_, HashMap<u64, Statement>> {
        lock(&self.prepared)
    }

    /// Once the statement is prepared, only the arguments are sent to the server.
    async fn run_prepared(&self, text: &Text, arguments: &[Argument]) -> Result<Vec<Row>, Error> {
        let client = &self.connection.client;
        let types = text.types();
        let prepared = self.prepared().get(&text.hash).cloned();
        if let Some(prepared) = prepared {
            return rows(
                &client
                    .query_raw(&prepared, arguments)
                    .await?
                    .try_collect::<Vec<_>>()
                    .await?,
            );
        }
        let whole = tagged(&text.with_preamble(Preamble::None));
        let typed: Vec<_> = arguments.iter().zip(types.iter().cloned()).collect();
        let run = async {
            client
                .query_typed_raw(&whole, typed)
                .await?
                .try_collect::<Vec<_>>()
                .await
        };
        // Pipeline both requests, which saves a round trip.
        let (answer, prepared) = tokio::join!(biased; run, client.prepare_typed(&whole, types));
        if let Ok(prepared) = prepared {
            self.prepared().insert(text.hash, prepared);
        }
        rows(&answer?)
    }
}

#[async_trait]
impl Connection for Direct {
    async fn query(&self, text: &str) -> Result<Vec<Row>, Failure> {
        query(&self.connection.client, text).await
    }

    async fn execute(&self, text: &str) -> Result<(), Failure> {
        let request = self.connection.client.batch_execute(text);
        request.await.map_err(failure)
    }

    async fn call(&self, Call { request, .. }: Call) -> Result<Vec<Row>, Failure> {
        if !self.is_in_step() {
            return Err(Failure::NotSent);
        }
        let reply = self.run_prepared(&request.text, &request.arguments);
        let reply = self.connection.replicated(reply.map_err(failure)).await;
        let rows = reply.and_then(|reply| request.verify(reply));
        if let Err(Failure::OutOfStep(_)) = rows {
            self.is_out_of_step.store(true, Ordering::Relaxed);
        }
        rows
    }

    fn is_in_step(&self) -> bool {
        !self.is_out_of_step.load(Ordering::Relaxed)
    }

    fn is_closed(&self) -> bool {
        self.connection.client.is_closed()
    }

    async fn closed(&self) {
        self.connection.closed().await;
    }

    fn is_direct(&self) -> bool {
        true
    }

    fn has_advisory_locks(&self) -> bool {
        self.has_advisory_locks
    }
}
