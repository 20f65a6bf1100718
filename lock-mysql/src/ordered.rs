//! Combines the records, which decide the holder of a lock, and the queue, which decides the order.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holders, LockBackend as _, LockKey, Owner,
    Ownership, Place, RenewRequest, Wakeups,
};
use lock_record::RecordBackend;

use crate::queue::Queue;
use crate::queue_session::HEARTBEAT;
use crate::recovery::Recovery;
use crate::store::Rows;

/// Replaces the methods of [`RecordBackend`] that concern waiters or the recovery pause.
#[derive(Debug, Clone)]
pub(crate) struct OrderedRecords {
    pub(crate) records: Arc<RecordBackend<Rows>>,
    pub(crate) queue: Queue,
    pub(crate) has_wakeups: bool,
}

impl OrderedRecords {
    pub(crate) async fn try_acquire(
        &self,
        request: AcquireRequest<'_>,
    ) -> Result<Attempt, BackendError> {
        if self.has_wakeups {
            self.records.store().table.ask_for_turns();
        }
        let recovery = self.recovery();
        let mut admitted = None;
        if request.observes_pause() {
            admitted = Some(recovery.admit().await?);
        }
        let yields =
            self.has_wakeups && (self.queue.yields(&request) || self.awaits_claim(&request).await);
        // The records grant a reserved lock to a request with any place.
        let first = (!yields).then(|| Place::new(""));
        let attempt = self.records.try_acquire(request.with_place(first.as_ref()));
        let mut attempt = attempt.await?;
        match &mut attempt {
            Attempt::Granted(grant) => {
                admitted.map_or(Ok(()), |server| recovery.confirm(server))?;
                recovery.note_use(request.key, request.ttl);
                let token = grant.fencing.map(|tokens| tokens.last());
                self.queue.granted(&request, token).await;
            }
            Attempt::Busy(busy) if self.has_wakeups && request.waits && request.from.is_none() => {
                busy.place = self.queue.wait(&request, busy.holder.fencing).await;
                busy.is_queued = busy.place.is_some();
                if busy.is_queued {
                    busy.recheck = Some(busy.recheck.map_or(HEARTBEAT, |it| it.min(HEARTBEAT)));
                }
            }
            Attempt::Busy(_) => {}
        }
        Ok(attempt)
    }

    /// Whether the first waiter lets a waiter without a place go first, because that one has
    /// claimed the next turn. A queue that never empties would starve it otherwise.
    async fn awaits_claim(&self, request: &AcquireRequest<'_>) -> bool {
        let is_first = request.place.is_some_and(|it| self.queue.is_first(it));
        let Some(key) = is_first.then(|| request.key.__helper("next")).flatten() else {
            return false;
        };
        // Ignore an error here: the attempt itself reports it.
        let claim = self.records.inspect(&key).await.ok().flatten();
        let claim = claim.and_then(|holder| holder.fencing);
        claim.is_some_and(|claim| self.queue.awaits(request.place, claim))
    }

    pub(crate) async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        if let Some(longest) = renewals.iter().max_by_key(|renewal| renewal.held_for()) {
            self.recovery().note_use(longest.key, longest.held_for());
        }
        self.records.renew(renewals).await
    }

    pub(crate) async fn release(
        &self,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Ownership, BackendError> {
        let ownership = self.records.release(key, owner).await?;
        self.queue.released(owner);
        Ok(ownership)
    }

    /// `order` is not declared: only a few of a client's waiters are queued, and a waiter cannot
    /// overtake another even if the lock has room for both.
    pub(crate) fn capabilities(&self) -> Capabilities {
        let capabilities = self.records.capabilities().with_wakeups(self.has_wakeups);
        capabilities.with_recovery_pause(self.recovery().setting().capability())
    }

    pub(crate) fn add_holders(&self, holders: Holders) {
        self.recovery().watcher.add_holders(holders);
    }

    /// All locks have one marker.
    pub(crate) async fn pause_left(
        &self,
        _prefix: &str,
        _name: Option<&str>,
    ) -> Result<Option<Duration>, BackendError> {
        self.recovery().pause_left().await
    }

    fn recovery(&self) -> &Arc<Recovery> {
        &self.records.store().recovery
    }

    pub(crate) fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.has_wakeups.then(|| Arc::new(self.queue.clone()) as _)
    }
}

impl Deref for OrderedRecords {
    type Target = RecordBackend<Rows>;

    fn deref(&self) -> &Self::Target {
        &self.records
    }
}
