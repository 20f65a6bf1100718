//! A lease: the state of one grant, from the store's answer to the end.
//!
//! A guard is only a handle to its lease. The lease answers "is the lock still held?" without I/O,
//! from its deadline and the clock. So the answer is right even if no task of the library has run,
//! for example after the process was paused. Read `validity` first: it explains why that deadline
//! is safe. All other files only decide when to ask the store, and a mistake in them can lose a
//! lock, but cannot move a deadline.
//!
//! A lease ends once, for one reason, and never becomes valid again. Each caller that sees the
//! deadline pass ends the lease in the same step.
//!
//! | File | Contents |
//! |---|---|
//! | `validity/` | the deadline, and how requests and their answers move it |
//! | `state.rs` | the data behind the lease's mutex |
//! | `renewal.rs` | when one lease is renewed, and what happens after the answer |
//! | `renewer.rs` | the task that sends the renewals of many leases in one call |
//! | `permit.rs` | one request at a time for each lease |
//! | `update.rs` | extending and shortening the entry |
//! | `handoff.rs` | the hand-off of the lease to the next waiter of this process |
//! | `linger.rs` | a released lease that waits for a task to come back |
//! | `release.rs` | the end: released by the holder or a shutdown, left to expire, or moved to another process |
//! | `closed.rs` | the end of a job, which records its success before the release |
//! | `keep.rs` | the end of work that runs once per period |

use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::sync::Notify;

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
mod release;
mod renewal;
mod renewer;
mod state;
mod update;
mod validity;

use handoff::HandoffChain;
use state::{State, StateGuard};
use validity::{Sent, Validity};

// The generic types of the lower modules, for leases.
pub(crate) type Context = context::Context<Lease>;
pub(crate) type Schedule = schedule::Schedule<Lease>;
pub(crate) type Entered = queue::Entered<Lease>;
pub(crate) type QueueHead = queue::QueueHead<Lease>;
pub(crate) type QueuedWaiter = queue::QueuedWaiter<Lease>;
type HeadPosition = queue::HeadPosition<Lease>;

/// The holder is told of a loss this much before the deadline, because a timer can fire this much
/// too late.
const SIGNAL_LEAD: Duration = Duration::from_millis(1);

/// The minimum pause before a renewal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// One grant and everything that is known about it. Each held lock has one, so it is kept small.
///
/// Renewing many locks spends most of its time on cache misses. So `repr(C)` keeps the fields in
/// this order, in which those that a renewal reads are next to each other.
#[repr(C)]
pub(crate) struct Lease {
    state: Mutex<State>,
    options: ResolvedOptions,
    context: Arc<Context>,
    /// The schedule of the runtime on which the lock was acquired.
    schedule: Arc<Schedule>,
    key: LockKey,
    owner: Owner,
    /// The fencing tokens of the grant. The first one belongs to this lease's guard, and each
    /// hand-off uses the next one.
    fencing: Option<FencingRange>,
    chain: HandoffChain,
    /// Wakes waiting tasks when the lease ends, when its deadline moves earlier, and when an update
    /// ends that another task waits for. The first task that waits creates it.
    changed: OnceLock<Arc<Notify>>,
}

impl AsRef<InFlight> for Arc<Lease> {
    fn as_ref(&self) -> &InFlight {
        self.context.store.as_ref()
    }
}

/// A lease that the caller has not received yet. Dropping it releases the lock, whatever the guard
/// policy is.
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

    /// Returns the lease. From now on, the caller is responsible for its end.
    pub(crate) fn receive(mut self) -> Arc<Lease> {
        self.is_received = true;
        Arc::clone(&self.lease)
    }
}

impl Drop for NewLease {
    fn drop(&mut self) {
        if !self.is_received {
            self.lease.release_in_background();
        }
    }
}

impl Lease {
    /// A lease that was requested at `sent` and granted at `now`. It is not scheduled yet, and may
    /// `linger` for this time after its release.
    #[allow(clippy::too_many_arguments, reason = "the parts of a grant")]
    pub(crate) fn new(
        context: Arc<Context>,
        schedule: Arc<Schedule>,
        key: LockKey,
        owner: Owner,
        fencing: Option<FencingRange>,
        options: ResolvedOptions,
        linger: Duration,
        sent: Moment,
        now: Moment,
    ) -> Arc<Self> {
        Arc::new(Self {
            context,
            schedule,
            key,
            owner,
            fencing,
            chain: HandoffChain::new(now, linger),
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

    /// For the runtime on which the lock was acquired.
    pub(crate) fn spawner(&self) -> &Arc<Spawner> {
        self.schedule.spawner()
    }

    /// The timeout of a renewal for the whole ttl.
    fn renewal_timeout(&self) -> Duration {
        self.options.renewal_timeout(self.options.ttl())
    }

    fn state(&self) -> StateGuard<'_> {
        let state = lock(&self.state);
        StateGuard::new(state, &self.changed)
    }

    /// Takes the head position of the wait queue out of the lease. Dropping the result lets the
    /// next waiter ask the store.
    fn take_head_position(&self, state: &mut State) -> Option<HeadPosition> {
        let generation = std::mem::take(&mut state.queue_generation);
        HeadPosition::restore(&self.context.queues, &self.key, generation)
    }

    /// Runs `change`, which puts this lease into its schedule, and releases the lease if a shutdown
    /// has begun. The lease's state must not be locked.
    fn reschedule<T>(
        self: &Arc<Self>,
        call: &InFlightCall<impl AsRef<InFlight>>,
        change: impl FnOnce() -> T,
    ) -> T {
        call.reschedule(change, || self.shut_down())
    }

    // Validity

    /// How long the holder may rely on the lease; zero if it has ended. Needs no I/O, and is right
    /// even if no background task has run since the grant.
    pub(crate) fn remaining(&self) -> Duration {
        let mut state = self.state();
        let now = Moment::now();
        let remaining = state.remaining(&self.options, now);
        if remaining.is_zero() {
            // End the lease now, so that a late answer to a renewal cannot make it valid again.
            self.check_deadline(&mut state, now);
        }
        remaining
    }

    /// Like [`remaining`](Self::remaining), but returns the reason if the lease has ended.
    pub(crate) fn check(&self) -> Result<Duration, LossReason> {
        let mut state = self.state();
        let now = Moment::now();
        self.check_deadline(&mut state, now);
        match state.ended {
            Some(reason) => Err(reason),
            None => Ok(state.remaining(&self.options, now)),
        }
    }

    pub(crate) fn check_held(&self) -> Result<Duration, LockError> {
        self.check().map_err(|reason| self.lost(reason))
    }

    fn lost(&self, reason: LossReason) -> LockError {
        LockError::lost(&self.key, reason)
    }

    /// Waits until the lease has ended, and returns the reason.
    pub(crate) async fn ended(&self) -> LossReason {
        loop {
            if let Err(reason) = self.check() {
                return reason;
            }
            self.next_change().await;
        }
    }

    /// Resolves when the lease may have ended, or its deadline may have moved earlier. A change
    /// counts from this call on, also before the first poll.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        // Registered before the deadline is read, or a change in between would wake no task.
        let changed = Arc::clone(self.changed.get_or_init(Arc::default)).notified_owned();
        let now = Moment::now();
        let left = self.check().unwrap_or_default();
        async move {
            let left = left
                .saturating_sub(SIGNAL_LEAD)
                .saturating_sub(now.elapsed());
            timer::timeout(left, pin!(changed)).await;
        }
    }

    /// Records that the holder has made progress, for `RenewalPolicy::while_progressing`.
    pub(crate) fn checkpoint(self: &Arc<Self>) {
        let mut state = self.state();
        // Read under the mutex. With an earlier time, the schedule could find the holder stuck and
        // this call not, and no renewal would follow.
        let now = Moment::now();
        if state.is_stuck(&self.options, now) {
            // Renewals had stopped for lack of progress. Renew at once, because the next scheduled
            // renewal might come after the deadline.
            self.schedule_at(&mut state, now, Duration::ZERO, Duration::ZERO);
        }
        match &mut state.last_progress {
            Some(progress) => **progress = now,
            None => state.last_progress = Some(Box::new(now)),
        }
    }

    // The end

    /// Ends the lease for its holder, and removes it from the schedule. A lease that has ended
    /// before keeps its first reason.
    fn end<'a>(&'a self, state: &mut StateGuard<'a>, reason: LossReason) {
        if state.ended.is_none() {
            state.end(self, reason);
        }
        if let Some(slot) = state.schedule_slot.take() {
            self.schedule.remove(slot);
        }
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

    /// The request that `sent` has recorded.
    fn request(&self, sent: &Sent) -> RenewRequest<'_> {
        RenewRequest::new(&self.key, &self.owner, sent.ttl(), sent.how())
    }

    /// Applies the outcome of a renewal or an update: the deadline rises, or the lease is lost.
    ///
    /// `now` may be slightly in the past. That cannot revive a lease: a caller that has seen the
    /// deadline pass since then has also ended the lease.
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
        telemetry::renewed(&self.key, label);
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
        let message = "an earlier request for this lock may still take effect";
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

    /// A process may hold 100,000 locks.
    #[test]
    #[cfg(target_pointer_width = "64")]
    fn a_lease_is_small() {
        assert!(size_of::<Lease>() <= 328, "{}", size_of::<Lease>());
    }

    /// A batch reads the clock once for all its answers, so the holder may have seen a later time.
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
            None,
            options,
            Duration::ZERO,
            before,
            before,
        );
        lease.store().losses.granted();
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
