//! What a holder does for the recovery pause: it reports to a new server, and reclaims its entry.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::kit::{MarkerActivity, Sighting, WatchedServer, lock};
use lock_core::backend::{BackendError, LockKey, Ownership, ReclaimRequest};

use super::Backend;
use crate::locks::script_reply::ScriptReply;
use crate::scripts;
use crate::scripts::arguments::{limit_argument, milliseconds};
use crate::topology::marker::MarkerUse;
use crate::topology::memory::Recovery;
use crate::topology::{Deployment, Request, Resend, Scan};

/// Reports to one primary.
struct Reporter {
    deployment: Weak<Deployment>,
    recovery: Recovery,
    /// In a cluster, the slot of the primary's markers.
    slot: Option<u16>,
    last_scan: Mutex<Option<Scan>>,
}

#[async_trait]
impl WatchedServer for Reporter {
    async fn report(&self, markers: &[MarkerActivity], is_held: bool) -> Sighting {
        let at = MarkerUse {
            former_slot: self.slot,
            ..MarkerUse::new(&self.recovery)
        };
        if let Some(deployment) = self.deployment.upgrade() {
            let scan = deployment.report(markers, at, is_held).await;
            *lock(&self.last_scan) = scan;
        }
        self.recovery.take_sighting()
    }

    fn is_up_to_date(&self) -> bool {
        let Some(deployment) = self.deployment.upgrade() else {
            return false;
        };
        let scan = lock(&self.last_scan);
        !self.recovery.has_sighting() && scan.as_ref().is_some_and(|it| deployment.is_current(it))
    }
}

impl Backend {
    /// The length of the recovery pause, if the backend can have one.
    pub(super) fn recovery_pause(&self) -> Option<Duration> {
        self.recovery
            .pause
            .capability()
            .filter(|_| !self.is_native())
    }

    /// Records that the server has responded to an attempt or a renewal of `key` for `ttl`.
    pub(super) fn note_use(&self, key: &LockKey, ttl: Duration) {
        if self.recovery_pause().is_none() {
            return;
        }
        let (prefix, slot) = self.deployment.marker_of(key);
        let watch = || {
            let reporter = Reporter {
                deployment: Arc::downgrade(&self.deployment),
                recovery: self.recovery.clone(),
                slot,
                last_scan: Mutex::default(),
            };
            (Box::new(reporter) as _, self.recovery.pause)
        };
        let marker = (slot.unwrap_or_default(), prefix.0);
        self.watcher.note_use(marker, key, ttl, &watch);
    }

    /// See [`ForceRelease::pause_left`](lock_core::ForceRelease::pause_left).
    pub(super) async fn read_pause(
        &self,
        prefix: &str,
        name: Option<&str>,
    ) -> Result<Option<Duration>, BackendError> {
        if self.recovery_pause().is_none() {
            return Ok(None);
        }
        // The marker is the same for each name.
        let key = LockKey::with_prefix(prefix, name.unwrap_or("k"));
        let key = key.map_err(|error| BackendError::permanent(error.to_string()))?;
        self.deployment
            .read_pause(&key, name.is_none(), self.recovery.pause)
            .await
    }

    /// See [`LockBackend::reclaim`](lock_core::LockBackend::reclaim), and `lua/reclaim.lua`.
    pub(super) async fn reclaim_entry(
        &self,
        request: ReclaimRequest<'_>,
    ) -> Result<Ownership, BackendError> {
        // Without the clock, a new server would issue the holder's token again.
        if !self.has_clock() || self.recovery_pause().is_none() {
            return Ok(Ownership::Absent);
        }
        let failed = |failure| self.request_failed(&failure);
        let key = request.key;
        let server = self
            .deployment
            .recovering_server(key, &self.recovery, request.confirmed);
        let Some(server) = server.await.map_err(failed)? else {
            return Ok(Ownership::Absent);
        };
        let fence = self.fence(key)?;
        let keys = [key.as_str(), &fence];
        let [earliest_end, latest_end] = server.clock_at(request.end).map(milliseconds);
        let revoked_owner = request.owner.revoked();
        let args = [
            request.owner.expose(),
            &request.token.to_string(),
            &limit_argument(request.at_most),
            &earliest_end,
            &latest_end,
            &self.counter_ttl(Duration::ZERO),
            if request.only_asks { "ask" } else { "" },
            revoked_owner.expose(),
        ];
        let call = Request::script(&scripts::RECLAIM, &keys, &args, Resend::Never);
        let reply = server.run(&call).await.map_err(failed)?;
        ScriptReply::parse(&reply, &fence)?.ownership()
    }
}
