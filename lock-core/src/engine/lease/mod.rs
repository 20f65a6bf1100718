//! A lease: the state of one grant, from the store's response until the lock is released or lost.
//!
//! A guard is only a handle to its lease. The lease decides whether the lock is still held by
//! comparing its deadline with the clock, without I/O. So the result is correct even if no
//! background task has run, for example after the process was suspended.
//!
//! Read the `validity` module first: it explains why a holder can safely rely on its deadline. The
//! other modules only decide when to send requests. A timing bug in them can make a holder lose its
//! lock, but cannot make a deadline unsafe, because only `validity` moves deadlines.
//!
//! A lease ends once, for one reason, and never becomes valid again. A caller that sees that the
//! deadline has passed also ends the lease, before it unlocks the state. So a late response cannot
//! revive a lease that the holder has already seen as lost.
//!
//! | File | Contents |
//! |---|---|
//! | `validity/` | the deadline, and how requests and their responses move it |
//! | `state.rs` | the data behind the lease's mutex |
//! | `renewal.rs` | when one lease is renewed, and what happens after the response |
//! | `renewer.rs` | the task that sends the renewals of many leases in one call |
//! | `reclaim.rs` | getting back an entry that the store has lost |
//! | `permit.rs` | one request at a time for each lease |
//! | `update.rs` | extending and shortening the entry |
//! | `handoff.rs` | the hand-off of the lease to the next waiter of this process |
//! | `linger.rs` | keeps a released entry briefly, in case a local task asks again |
//! | `pin.rs` | keeps the entry from passing to another holder, so that writes can depend on it |
//! | `release.rs` | the end: released by the holder or a shutdown, left to expire, or moved to another process |
//! | `work_end.rs` | whether the response to a release proves a loss |
//! | `unnoticed.rs` | the report of a loss that no call returns |
//! | `closed.rs` | the end of a job, which records its success before the release |
//! | `keep.rs` | `keep_for`: keeps the entry after the lease, until a period is over |

use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use crate::backend::Grant;
use crate::backend::{Ownership, RenewRequest};
use crate::engine::client::{InFlightCall, Outcome, StoreClient};
use crate::engine::context;
use crate::engine::queue;
use crate::engine::schedule;
use crate::engine::shutdown::InFlight;
use crate::policy::ResolvedOptions;
use crate::runtime::clock::Moment;
use crate::runtime::mutex::{lock, unpoisoned};
use crate::runtime::spawner::Spawner;
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{BackendError, LockError, LossReason};
use crate::types::fencing::FencingRange;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

#[cfg(feature = "calendar")]
pub(crate) mod closed;
mod handoff;
mod keep;
mod linger;
mod permit;
mod pin;
mod reclaim;
mod release;
mod renewal;
mod renewer;
mod state;
pub(crate) mod unnoticed;
mod update;
mod validity;
mod work_end;

use handoff::HandoffChain;
use state::{State, StateGuard};
use validity::{Sent, Validity};

// The types of the modules `context`, `schedule` and `queue` are generic over the lease type, so
// that those modules do not depend on this one. These aliases fill in `Lease`.
pub(crate) type Context = context::Context<Lease>;
pub(crate) type Schedule = schedule::Schedule<Lease>;
pub(crate) type Entered = queue::Entered<Lease>;
pub(crate) type QueueHead = queue::QueueHead<Lease>;
pub(crate) type QueuedWaiter = queue::QueuedWaiter<Lease>;
type HeadPosition = queue::HeadPosition<Lease>;

/// The holder is notified of a loss this long before the deadline, because a timer can fire this
/// much too late.
const SIGNAL_LEAD: Duration = Duration::from_millis(1);

/// The minimum delay before a renewal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// One grant and everything that is known about it. Each held lock has one, so it is kept small.
///
/// Cache misses dominate the cost of renewing many locks. `repr(C)` preserves this field order,
/// which keeps the fields that a renewal reads next to each other.
#[repr(C)]
pub(crate) struct Lease {
    state: Mutex<State>,
    options: ResolvedOptions,
    context: Arc<Context>,
    /// The timer queue that triggers this lease's renewals. It belongs to the runtime on which the
    /// lock was acquired.
    schedule: Arc<Schedule>,
    key: LockKey,
    owner: Owner,
    /// The fencing tokens for this lease and for later hand-offs. The store grants a range of
    /// tokens with the lock, and this field is the remainder of that range. This lease's guard uses
    /// the first token, and each hand-off uses the next one.
    fencing: Option<FencingRange>,
    chain: HandoffChain,
    /// Notified when the lease ends or its deadline moves earlier. It also wakes the tasks that
    /// wait for an earlier request of this lease to finish before they send their own. The `Notify`
    /// is allocated when the first task waits.
    changed: OnceLock<Arc<Notify>>,
}

impl AsRef<InFlight> for Arc<Lease> {
    fn as_ref(&self) -> &InFlight {
        self.context.store.as_ref()
    }
}

/// A newly acquired lease that has not been returned to the caller yet. Dropping this value
/// releases the lock, even if the `GuardPolicy` says to let the entry expire.
pub(crate) struct NewLease {
    lease: Arc<Lease>,
    is_received: bool,
}

impl NewLease {
    pub(crate) fn new(lease: Arc<Lease>) -> Self {
        Self {
            lease,
            is_received: false,
        }
    }

    /// Returns the lease, and disables the release on drop. From now on, the caller is responsible
    /// for ending the lease.
    pub(crate) fn receive(mut self) -> Arc<Lease> {
        self.is_received = true;
        Arc::clone(&self.lease)
    }
}

impl Drop for NewLease {
    fn drop(&mut self) {
        if !self.is_received {
            self.lease.waive_notice();
            self.lease.release_in_background();
        }
    }
}

impl Lease {
    /// Creates a lease whose attempt was sent at `sent` and granted at `now`. After its release,
    /// the lease may keep its entry for at most `linger`, in case a local waiter arrives. The lease
    /// is not renewed until it is [activated](Self::activate).
    #[allow(clippy::too_many_arguments, reason = "the parts of a grant")]
    pub(crate) fn new(
        context: Arc<Context>,
        schedule: Arc<Schedule>,
        key: LockKey,
        owner: Owner,
        grant: Grant,
        options: ResolvedOptions,
        linger: Duration,
        is_new_exclusive: bool,
        sent: Moment,
        now: Moment,
    ) -> Arc<Self> {
        Arc::new(Self {
            context,
            schedule,
            key,
            owner,
            fencing: grant.fencing,
            chain: HandoffChain::new(now, linger, is_new_exclusive, grant.at_most),
            options,
            changed: OnceLock::new(),
            state: Mutex::new(State::new(Validity::new(sent, options.ttl()), sent)),
        })
    }

    pub(crate) fn key(&self) -> &LockKey {
        &self.key
    }

    pub(crate) fn owner(&self) -> &Owner {
        &self.owner
    }

    pub(crate) fn fencing(&self) -> Option<FencingRange> {
        self.fencing
    }

    pub(crate) fn options(&self) -> &ResolvedOptions {
        &self.options
    }

    pub(crate) fn store(&self) -> &Arc<StoreClient> {
        &self.context.store
    }

    /// Returns the handle that spawns tasks on the runtime on which the lock was acquired.
    pub(crate) fn spawner(&self) -> &Arc<Spawner> {
        self.schedule.spawner()
    }

    /// The timeout of a request that renews the entry for the lock's configured ttl.
    fn renewal_timeout(&self) -> Duration {
        self.options.renewal_timeout(self.options.ttl())
    }

    fn state(&self) -> StateGuard<'_> {
        let state = lock(&self.state);
        StateGuard::new(state, &self.changed)
    }

    /// Takes the `HeadPosition` out of the lease. That value keeps the waiters of this process from
    /// sending attempts while the lock is held, and dropping it makes the next waiter the queue
    /// head.
    fn take_head_position(&self, state: &mut State) -> Option<HeadPosition> {
        let generation = std::mem::take(&mut state.queue_generation);
        HeadPosition::restore(&self.context.queues, &self.key, generation)
    }

    /// Runs `change`, which puts this lease into the timer queue, and then releases the lease if a
    /// shutdown has begun. A shutdown releases only the leases that it finds in that queue, so it
    /// may have missed this one. The caller must not hold the lease's mutex.
    fn reschedule<T>(
        self: &Arc<Self>,
        call: &InFlightCall<impl AsRef<InFlight>>,
        change: impl FnOnce() -> T,
    ) -> T {
        call.reschedule(change, || self.shut_down())
    }

    // Checking whether the lease is still valid

    /// How long the holder may rely on the lease; zero if it has ended. This needs no I/O, and is
    /// correct even if no background task has run since the grant.
    pub(crate) fn remaining(&self) -> Duration {
        let mut state = self.state();
        let now = Moment::now();
        let remaining = state.remaining(&self.options, now);
        if remaining.is_zero() {
            // End the lease now, so that a late response to a renewal cannot make it valid again.
            self.check_deadline(&mut state, now);
            state.settle_notice();
        }
        remaining
    }

    /// Like [`remaining`](Self::remaining), for `Debug`. A loss does not count as noticed then.
    pub(crate) fn peek_remaining(&self) -> Duration {
        self.state().remaining(&self.options, Moment::now())
    }

    /// Like [`remaining`](Self::remaining), but returns the reason if the lease has ended.
    pub(crate) fn check(&self) -> Result<Duration, LossReason> {
        let mut state = self.state();
        let now = Moment::now();
        self.check_deadline(&mut state, now);
        state.check()?;
        Ok(state.remaining(&self.options, now))
    }

    pub(crate) fn check_held(&self) -> Result<Duration, LockError> {
        self.check().map_err(|reason| self.lost(reason))
    }

    fn lost(&self, reason: LossReason) -> LockError {
        LockError::lost(&self.key, reason)
    }

    /// Like [`check`](Self::check), but returns the time after which to check again.
    pub(crate) fn time_to_next_check(&self) -> Result<Duration, LossReason> {
        self.check().map(|left| left.saturating_sub(SIGNAL_LEAD))
    }

    /// Waits until the lease has ended, and returns the reason.
    pub(crate) async fn ended(&self) -> LossReason {
        loop {
            let (change, now) = (self.next_change(), Moment::now());
            let left = match self.time_to_next_check() {
                Ok(left) => left,
                Err(reason) => return reason,
            };
            timer::timeout_from(Some(now), left, pin!(change)).await;
        }
    }

    /// Resolves when the lease may have been ended, or its deadline may have moved earlier. The
    /// future sees every change after this call, even one before its first poll. So call this
    /// before reading the deadline.
    pub(crate) fn next_change(&self) -> OwnedNotified {
        Arc::clone(self.changed.get_or_init(Arc::default)).notified_owned()
    }

    /// Records that the holder has made progress, for `RenewalPolicy::while_progressing`.
    pub(crate) fn checkpoint(self: &Arc<Self>) {
        let mut state = self.state();
        // Read the clock only after locking the mutex. While this call waits for the mutex, the
        // timer task may stop the renewals because the holder has reported no progress. With an
        // older timestamp, the check below could miss that, and nothing would restart the renewals.
        let now = Moment::now();
        if state.is_stuck(&self.options, now) {
            // Automatic renewals were stopped because the holder reported no progress for too long.
            // Now that it has reported progress, renew immediately: the next scheduled renewal
            // might come after the deadline.
            self.schedule_at(&mut state, now, Duration::ZERO, Duration::ZERO);
        }
        match &mut state.last_progress {
            Some(progress) => **progress = now,
            None => state.last_progress = Some(Box::new(now)),
        }
    }

    // Ending the lease

    /// Ends the lease for its holder, and cancels its timer. If the lease has already ended, the
    /// original `LossReason` is kept.
    fn end<'a>(&'a self, state: &mut StateGuard<'a>, reason: LossReason) {
        if state.ended.is_none() {
            state.end(self, reason);
        }
        if let Some(slot) = state.schedule_slot.take() {
            self.schedule.remove(slot);
        }
    }

    /// Ends the lease as if a renewal had found it lost.
    #[cfg(feature = "mock")]
    pub(crate) fn lose(&self, reason: LossReason) {
        self.end(&mut self.state(), reason);
    }

    /// Ends the lease if its deadline has passed.
    fn check_deadline<'a>(&'a self, state: &mut StateGuard<'a>, now: Moment) {
        if state.ended.is_none() && state.remaining(&self.options, now) <= SIGNAL_LEAD {
            let reason = if state.hold_time_left(&self.options, now) <= SIGNAL_LEAD {
                LossReason::HeldTooLong
            } else if state.is_stuck(&self.options, now) {
                LossReason::NoProgress
            } else {
                LossReason::Unconfirmed
            };
            self.end(state, reason);
        }
    }

    /// Builds the renewal request for the backend, with the ttl and the mode that were recorded in
    /// `sent`.
    fn request(&self, sent: &Sent) -> RenewRequest<'_> {
        RenewRequest::new(&self.key, &self.owner, sent.ttl(), sent.how())
    }

    /// Applies the outcome of a request to renew, extend or shorten the entry. The outcome may
    /// extend the deadline or end the lease. Returns the locked state.
    ///
    /// This method compares the lease's deadline with `now`, which may be slightly in the past. A
    /// stale `now` is safe: once any task has seen the deadline pass, the lease has ended
    /// permanently, and no response can revive it.
    fn apply<'a>(
        &'a self,
        sent: Sent,
        outcome: &Outcome<Ownership>,
        now: Moment,
    ) -> StateGuard<'a> {
        let label = match outcome {
            Outcome::Answered(Ownership::Held) => "held",
            Outcome::Answered(Ownership::Absent) => "absent",
            Outcome::Answered(Ownership::Taken) => "taken",
            Outcome::NotApplied(_) => "failed",
            Outcome::Unknown(_) => "unknown",
        };
        telemetry::renewed(&self.key, self.options.metric_label(), label);
        let mut state = self.state();
        match outcome.loss() {
            Some(reason) => self.end(&mut state, reason),
            None => self.check_deadline(&mut state, now),
        }
        let resends = self.store().capabilities.resends;
        state.validity.answered(sent, outcome, now, resends);
        state
    }

    fn unknown_outcome(&self) -> LockError {
        let message = "a request to change this lock's expiry is unconfirmed, and the store may \
                       still apply it";
        LockError::Unknown {
            key: self.key.clone(),
            source: BackendError::unknown(message),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let state = unpoisoned(self.state.get_mut());
        let generation = std::mem::take(&mut state.queue_generation);
        drop(HeadPosition::restore(
            &self.context.queues,
            &self.key,
            generation,
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A lease must stay small, because a process may hold 100,000 of them.
    #[test]
    #[cfg(target_pointer_width = "64")]
    fn a_lease_is_small() {
        let bytes = size_of::<Lease>() - size_of::<telemetry::MetricLabel>();
        assert!(bytes <= 360, "{bytes}");
    }

    /// A batch reads the clock once for all its responses, so the holder may have seen a later
    /// time.
    #[cfg(feature = "mock")]
    #[tokio::test(start_paused = true)]
    async fn an_end_that_the_holder_has_seen_is_final() {
        let context = Context::new(Arc::new(crate::api::mock::NoStore));
        let key = LockKey::new("k").unwrap();
        let schedule = context.schedule(&key).unwrap();
        let owner = Owner::fresh(None).unwrap();
        let options = ResolvedOptions::new(&crate::LockOptions::default()).unwrap();
        let before = Moment::now();
        let lease = Lease::new(
            context,
            schedule,
            key,
            owner,
            Grant::default(),
            options,
            Duration::ZERO,
            true,
            before,
            before,
        );
        lease.store().losses.granted(options.metric_label());
        tokio::time::advance(options.ttl() / 2).await;
        let now = Moment::now();
        let how = crate::Renew::AtLeast;
        let sent = lease.state().validity.sending(now, options.ttl(), how);
        tokio::time::advance(options.ttl() / 2).await;
        assert!(lease.remaining().is_zero());
        drop(lease.apply(sent, &Outcome::Answered(Ownership::Held), now));
        assert!(lease.remaining().is_zero());
    }
}
