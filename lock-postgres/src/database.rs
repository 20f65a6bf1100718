//! Chooses the connection and the SQL text with which a statement runs.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::kit::{InspectionTimer, RecoveryPause, lock};

use crate::connections::{Connections, PooledSession, Route};
use crate::error::{Failure, code};
use crate::recovery::{Recovery, Status};
use crate::request::Request;
use crate::row::Row;
use crate::statement::{self, Argument, Layout, Statement, TableName, Text, Texts};

/// How many times a request waits for a locked row, for 50 ms each time. Other clients of the lock
/// keep its row locked until they have committed, which takes longer on a slow disk or a busy
/// machine.
pub(crate) const WAITS: u32 = 30;

/// The lock table, and the connections to it.
pub(crate) struct Database {
    pub(crate) connections: Arc<Connections>,
    /// The table as the application has named it, which may be without a schema.
    pub(crate) table: TableName,
    /// The text that looks for `table`.
    search: Arc<Text>,
    pub(crate) texts: Arc<Texts>,
    pub(crate) recovery: Arc<Recovery>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until the table was found.
    layout: Option<Layout>,
    /// Whether the table was once found to be the only one, or to be named by its schema.
    is_unambiguous: bool,
}

impl Database {
    pub(crate) fn new(
        connections: Arc<Connections>,
        table: TableName,
        pause: RecoveryPause,
    ) -> Self {
        let texts = Arc::new(Texts::new(table.clone()));
        let server = connections.server.clone();
        Self {
            recovery: Arc::new(Recovery::new(pause, server, Arc::clone(&texts))),
            search: Arc::new(statement::TABLES.text(&table, Layout::Unmigrated)),
            texts,
            connections,
            table,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The layout with which the table was last seen.
    pub(crate) fn known_layout(&self) -> Option<Layout> {
        self.state().layout
    }

    /// A response from before the migration can arrive after one that shows the migration. So only
    /// a failed statement makes the table count as unmigrated again.
    pub(crate) fn note_layout(&self, layout: Layout) {
        let known = &mut self.state().layout;
        if *known != Some(Layout::Migrated) {
            *known = Some(layout);
        }
    }

    pub(crate) fn is_unambiguous(&self) -> bool {
        self.state().is_unambiguous
    }

    pub(crate) fn note_unambiguous(&self) {
        self.state().is_unambiguous = true;
    }

    /// Returns the rows of `sql/tables.sql`.
    pub(crate) async fn list_tables(&self) -> Result<Vec<Row>, Failure> {
        let request = Request::new(Arc::clone(&self.search), Vec::new());
        self.send(Route::Any, Arc::new(request)).await
    }

    /// Runs a statement for the known layout. Those for an unmigrated table are safe on any table.
    pub(crate) async fn run(
        &self,
        route: Route,
        statement: &'static Statement,
        arguments: Vec<Argument>,
    ) -> Result<Vec<Row>, Failure> {
        let layout = self.known_layout().unwrap_or(Layout::Unmigrated);
        let request = Request::new(self.texts.get(statement, layout), arguments);
        let rows = self.send(route, Arc::new(request)).await;
        rows.map_err(|failure| {
            if failure.has_code(code::UNDEFINED_TABLE) {
                let mut state = self.state();
                state.layout = None;
                state.is_unambiguous = false;
            } else if failure.has_code(code::UNDEFINED_COLUMN) && layout == Layout::Migrated {
                self.state().layout = None;
                let cause = BackendError::from(failure);
                let text = format!("the columns of the table fencelock have changed: {cause}");
                return BackendError::transient(text).into();
            }
            failure
        })
    }

    /// Runs a statement that locks a row, and waits for the row at most `waits` times. Between the
    /// waits, other requests can use the connection.
    pub(crate) async fn run_on_row(
        &self,
        route: Route,
        statement: &'static Statement,
        arguments: Vec<Argument>,
        waits: u32,
    ) -> Result<Vec<Row>, Failure> {
        let mut more = 1..waits;
        loop {
            let answer = self.run(route, statement, arguments.clone()).await;
            if !answer.as_ref().is_err_and(Failure::is_conflict) || more.next().is_none() {
                return answer;
            }
        }
    }

    /// Runs statements that change the table, in one transaction.
    pub(crate) async fn execute(&self, text: String) -> Result<(), Failure> {
        let request =
            |session: PooledSession| async move { session.connection.execute(&text).await };
        self.connections.run(Route::Own, request).await
    }

    /// Inspects the server for the recovery pause, unless the last inspection is still valid.
    pub(crate) async fn inspect_server(&self) -> Result<Status, Failure> {
        let recovery = Arc::clone(&self.recovery);
        let inspect = |session: PooledSession| async move { recovery.status(&session).await };
        self.connections.run(Route::Any, inspect).await
    }

    /// See [`ForceRelease::pause_left`](lock_core::ForceRelease::pause_left).
    pub(crate) async fn pause_left(&self) -> Result<Option<Duration>, BackendError> {
        if self.recovery.setting.is_off() {
            return Ok(None);
        }
        self.layout().await?;
        let lifetime = RecoveryPause::MARKER_LIFETIME.into();
        match self
            .run(Route::Any, &statement::PAUSE, vec![lifetime])
            .await
        {
            // The pause does not cover this server or user.
            Err(Failure::Refused(error)) if error.is_denial() => Ok(None),
            rows => Ok(self.recovery.pause_left(&rows?)?),
        }
    }

    /// Chooses another connection if the first one is replaced before the request is sent.
    async fn send(&self, route: Route, request: Arc<Request>) -> Result<Vec<Row>, Failure> {
        let timer = InspectionTimer::start();
        loop {
            let request = Arc::clone(&request);
            let recovery = Arc::clone(&self.recovery);
            let send = |session: PooledSession| async move {
                match route {
                    Route::Renewal(_) => session.renew(request).await,
                    Route::Grant | Route::Parked => {
                        recovery.run_attempt(&session, request, timer).await
                    }
                    _ => session.run(request).await,
                }
            };
            match self.connections.run(route, send).await {
                Err(Failure::NotSent) => {}
                rows => return rows,
            }
        }
    }
}
