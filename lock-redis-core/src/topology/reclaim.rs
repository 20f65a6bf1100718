//! The connection for a reclaim: one over which the server has shown its recovery pause.
//!
//! The request goes over that connection and is never resent, because another connection can lead
//! to another server, with another clock and without the holder's report.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Deadline, LockKey, Moment};

use super::Deployment;
use super::admission::{Conditions, Times};
use super::connection::{ManagedConnection, OpenConnection};
use super::marker::{Coverage, MarkerUse};
use super::memory::Recovery;
use super::opening::open_for_request;
use super::request::{Request, Transmission};
use crate::errors::failure::Failure;
use crate::reply::Reply;

/// A server that is in its recovery pause.
pub(crate) struct RecoveringServer {
    server: Arc<ManagedConnection>,
    open: Arc<OpenConnection>,
    inspected: Times,
}

impl Deployment {
    /// Reports to the server of `key`. Returns that server if it has begun a recovery pause after
    /// the lock was `confirmed`.
    pub(crate) async fn recovering_server(
        &self,
        key: &LockKey,
        recovery: &Recovery,
        confirmed: Moment,
    ) -> Result<Option<RecoveringServer>, Failure> {
        let Some(server) = self.server_of(key) else {
            return Ok(None);
        };
        let open = open_for_request(&server).await?;
        let explains_loss = |(coverage, times): &(Coverage, Times)| match coverage {
            Coverage::Covered(history) => recovery
                .pause
                .explains_loss(history, confirmed.until(&times.sent)),
            _ => false,
        };
        let marker @ (_, slot) = self.marker_of(key);
        // Usually the watcher has just reported for all locks.
        let mut update = ManagedConnection::last_update(&open, marker).filter(explains_loss);
        if update.is_none() {
            let conditions = Conditions {
                key: Some(key),
                allows_eviction: true,
                marker: Some(MarkerUse {
                    slot,
                    ..MarkerUse::new(recovery)
                }),
            };
            let report = server
                .inspect(&open, conditions, Transmission::default())
                .await?;
            update = report
                .coverage
                .zip(Some(report.times))
                .filter(explains_loss);
        }
        Ok(update.map(|(_, inspected)| RecoveringServer {
            server,
            open,
            inspected,
        }))
    }
}

impl RecoveringServer {
    /// The earliest and the latest time that the server's clock can show at `end`, since 1970.
    pub(crate) fn clock_at(&self, end: Deadline) -> [Duration; 2] {
        let clock = self.inspected.on_server.unwrap_or_default();
        // The clocks may differ by 1 %, and the server has rounded its time down.
        let earliest = end.left(&self.inspected.received).mul_f64(0.99);
        let latest = end.left(&self.inspected.sent).mul_f64(1.01);
        let latest = latest.saturating_add(Duration::from_millis(1));
        [earliest, latest].map(|time| clock.saturating_add(time))
    }

    /// Runs a script, with its source, because a new server does not know the digest.
    pub(crate) async fn run(&self, request: &Request<'_>) -> Result<Reply, Failure> {
        let request = request.with_source();
        let mut replies = self.server.send_once(&self.open, &request).await?;
        replies.pop().unwrap_or(Ok(Reply::Nil))
    }
}
