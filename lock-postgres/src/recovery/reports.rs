//! The inspections of a holder, which may make no attempt for a long time.
//!
//! A holder keeps the marker recent. If its connection closes, it reconnects and reports to the new
//! server, before that server stops waiting for reports. Renewals never wait for any of this.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::kit::{MarkerActivity, RecoveryPause, Sighting, WatchedServer, lock};
use lock_core::backend::{LockKey, Moment};

use super::Recovery;
use crate::connections::Connections;
use crate::database::Database;
use crate::driver::LOGIN_TIMEOUT;

impl Recovery {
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
    /// Records a grant or a renewal of `key` for `ttl`.
    pub(crate) fn note_use(self: &Arc<Self>, key: &LockKey, ttl: Duration) {
        let pause = self.recovery.setting;
        if !pause.is_off() {
            let watch = || (Box::new(Reporter(Arc::downgrade(self))) as _, pause);
            // There is one server, with one marker for all keys.
            self.recovery.watcher.note_use((0, 0), key, ttl, &watch);
        }
    }
}

struct Reporter(Weak<Database>);

#[async_trait]
impl WatchedServer for Reporter {
    /// The application cannot block any connection, because all are on the library's thread.
    async fn report(&self, markers: &[MarkerActivity], _is_held: bool) -> Sighting {
        let (Some(database), [marker]) = (self.0.upgrade(), markers) else {
            return Sighting::SameServer;
        };
        let recovery = &database.recovery;
        if recovery.is_report_due(&database.connections, &marker.last_use) {
            let _ = tokio::time::timeout(LOGIN_TIMEOUT, database.inspect_server()).await;
        }
        if recovery.has_new_timeline.swap(false, Ordering::Relaxed) {
            Sighting::OtherServer
        } else {
            Sighting::SameServer
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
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
