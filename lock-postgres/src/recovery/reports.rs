//! The inspections of a holder, which may make no attempt for a long time.
//!
//! A holder keeps the marker recent. If its connection closes, it reconnects and reports to the new
//! server, before that server stops waiting for reports. Renewals never wait for any of this.

use std::sync::Arc;

use lock_core::backend::Moment;
use lock_core::backend::kit::{AbortOnDrop, RecoveryPause, boxed, lock};
use tokio::time::{sleep, timeout};

use super::Recovery;
use crate::connections::Connections;
use crate::database::Database;
use crate::driver::LOGIN_TIMEOUT;

impl Recovery {
    /// Records a grant or a renewal. The backend reports for one pause after it, even if it finds
    /// the lock lost, because the holder may still be working.
    pub(crate) fn note_use(&self) {
        if !self.setting.is_off() {
            *lock(&self.last_use) = Some(Moment::now());
            self.used.notify_one();
        }
    }

    fn recent_use(&self) -> Option<Moment> {
        lock(&self.last_use).filter(|used| used.elapsed() < self.setting.length())
    }

    /// Whether a holder must inspect the server. This does no I/O. Only a use makes a refresh due,
    /// so an idle backend sends nothing while its connection is open.
    fn is_report_due(&self, connections: &Connections, used: &Moment) -> bool {
        let sessions: Vec<_> = connections.open_sessions().collect();
        lock(&self.last_inspection).as_ref().is_none_or(|last| {
            last.at.until(used) >= RecoveryPause::REFRESH_INTERVAL
                || !sessions.iter().any(|session| last.applies_to(session))
        })
    }
}

impl Database {
    /// Starts the task that inspects the server for the holders of this backend.
    pub(crate) fn start_reporting(self: &Arc<Self>) -> AbortOnDrop {
        self.connections.spawn(boxed(report(Arc::clone(self))))
    }
}

async fn report(database: Arc<Database>) {
    let recovery = &database.recovery;
    loop {
        recovery.used.notified().await;
        while let Some(used) = recovery.recent_use() {
            if recovery.is_report_due(&database.connections, &used) {
                // The next round retries after a failure.
                let _ = timeout(LOGIN_TIMEOUT, boxed(database.inspect_server())).await;
            }
            sleep(RecoveryPause::REPORT_INTERVAL).await;
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::time::Duration;

    use lock_testkit::server::PostgresServer;

    use super::*;
    use crate::PostgresBackend;

    #[tokio::test]
    async fn only_a_use_after_a_minute_needs_another_inspection() {
        let server = PostgresServer::start();
        server.sql(PostgresBackend::TABLE);
        let backend = PostgresBackend::connect_lazy(server.url() + "?recovery_pause=30s").unwrap();
        let database = &backend.store.database;
        let recovery = &database.recovery;
        assert!(database.inspect_server().await.is_ok());
        let session = database.connections.open_sessions().next().unwrap();
        let early_use = Moment::now();
        assert!(recovery.known_status(&session).is_some());
        assert!(!recovery.is_report_due(&database.connections, &early_use));

        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(61)).await;
        assert!(recovery.known_status(&session).is_none());
        assert!(recovery.is_report_due(&database.connections, &Moment::now()));
        assert!(!recovery.is_report_due(&database.connections, &early_use));
    }
}
