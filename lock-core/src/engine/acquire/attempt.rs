//! One attempt: one request to the store with a new owner.
//!
//! Each attempt has a new owner. So an attempt that got no response can be released at any later
//! time, without the risk of removing the entry of a later attempt. Once started, an attempt runs
//! to completion even if the caller's future is dropped. A grant that no caller receives is
//! released.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::Acquirer;
use crate::backend::{AcquireRequest, Attempt, Busy, Grant, WaitKind};
use crate::engine::client::{Budget, InFlightCall, Outcome, RequestPermit};
use crate::engine::lease::{Context, Lease, NewLease, QueueHead, Schedule};
use crate::engine::queue::AttemptFailure;
use crate::engine::release::cleanup::CleanupGuard;
use crate::engine::subscription::{PlaceGuard, StoreSession};
use crate::policy::{ResolvedOptions, Timeouts, validity};
use crate::runtime::clock::Moment;
use crate::runtime::shield::Shield;
use crate::types::error::LockError;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// Why an attempt is sent.
pub(super) enum Purpose {
    /// The caller sends one attempt, and does not wait if the lock is busy.
    Single,
    /// The caller completes a hand-over: it takes over the entry that belongs to the given owner.
    TakeOver(Owner),
    /// The caller acquires several locks together, and this attempt is for one of them. The attempt
    /// does not join the store's queue. If the attempt fails, the caller retries in its own loop.
    Batch,
    /// The caller waits for the lock, and began to wait at `since`. `was_busy` is set if an earlier
    /// attempt found the lock busy.
    Wait {
        since: Moment,
        permit: Option<RequestPermit>,
        was_busy: bool,
    },
}

/// An attempt that was not granted. Boxed where it is returned, to keep the result small.
pub(super) struct FailedAttempt {
    pub(super) failure: AttemptFailure,
    /// How long the request took.
    pub(super) latency: Duration,
    /// The delay before the next attempt that the store suggested in its busy response.
    pub(super) recheck: Option<Duration>,
    /// Whether the backend was already listening for this waiter's wake-ups when the attempt was
    /// sent. If so, the waiter receives every wake-up since the attempt, even if it subscribes
    /// later. It cannot miss a release, so it need not retry immediately after it subscribes.
    pub(super) listening: bool,
    /// If this attempt may have created an entry, a release is sent to remove it. This receiver
    /// resolves when that release gets a response or fails. It is `None` if the attempt cannot have
    /// created an entry.
    pub(super) released: Option<oneshot::Receiver<()>>,
    pub(super) head: Option<QueueHead>,
}

/// Everything that an attempt needs. It owns its values, because it may outlive the caller.
struct PendingAttempt {
    context: Arc<Context>,
    schedule: Arc<Schedule>,
    key: LockKey,
    options: ResolvedOptions,
    owner: Owner,
    from: Option<Owner>,
    at_most: u32,
    /// Whether the caller waits if the lock is busy. The waiters of this process share one place in
    /// the store's queue, and an attempt uses that place only if this flag is set. A caller that
    /// tries only once must not use up the place, because the next waiter needs it. A standby
    /// does not set the flag either: see `standby.rs`.
    waits: bool,
    wait_kind: WaitKind,
    /// How long the lease may *linger*: keep its entry after the guard is released, so that the
    /// next caller in this process can get a hand-off.
    linger: Duration,
    sent: Moment,
}

impl Acquirer<'_> {
    /// Sends one attempt with a new owner. If the lock is granted, the holder's deadline is
    /// computed from `now`. `now` must not be in the future, because the deadline could then be
    /// later than the entry's expiry.
    ///
    /// If a grant arrives so late that less than `min_validity` is left until its deadline, its
    /// entry is released. An attempt with an unknown outcome is also followed by a release, because
    /// the store may have granted it.
    pub(super) async fn attempt(
        &self,
        mut head: Option<QueueHead>,
        purpose: Purpose,
        now: Moment,
    ) -> Result<NewLease, Box<FailedAttempt>> {
        let owner = match self.schedule.owners().fresh(self.options.label()) {
            Ok(owner) => owner,
            Err(error) => return Err(FailedAttempt::error(error, Duration::ZERO, None, head)),
        };
        let waits = matches!(purpose, Purpose::Wait { .. })
            && !head
                .as_mut()
                .is_some_and(|head| self.skips_store_queue(head));
        let linger = match purpose {
            Purpose::Wait { was_busy: true, .. } => self.linger(),
            _ => Duration::ZERO,
        };
        let (from, repeats_since, permit) = match purpose {
            Purpose::Single => (None, None, None),
            Purpose::TakeOver(from) => (Some(from), None, None),
            Purpose::Batch => (None, Some(now), None),
            Purpose::Wait { since, permit, .. } => (None, Some(since), permit),
        };
        let timeout = self.begin_attempt(head.as_ref(), now, repeats_since);
        let budget = Budget::since(now, timeout)
            .for_lock(self.resolved.timeouts())
            .with_permit(permit);
        let attempt = PendingAttempt {
            context: Arc::clone(self.context),
            schedule: Arc::clone(&self.schedule),
            key: self.key.clone(),
            options: self.resolved,
            owner,
            from,
            at_most: self.at_most,
            waits,
            wait_kind: self.wait_kind(),
            linger,
            sent: now,
        };
        Shield::new(self.schedule.runtime(), run_attempt(attempt, budget, head)).await
    }

    /// Returns the timeout of an attempt.
    ///
    /// An attempt normally gets one operation timeout. While the store is slow, it gets longer if
    /// its caller retries failed attempts. The longer timeout is capped: it ends at most one
    /// operation timeout after the caller's time limit for acquiring the lock.
    ///
    /// A queue head also records the longer timeout in its wait queue, so that the other waiters do
    /// not consider it stalled and replace it during the attempt.
    fn begin_attempt(
        &self,
        head: Option<&QueueHead>,
        now: Moment,
        repeats_since: Option<Moment>,
    ) -> Duration {
        let Some(start) = repeats_since.filter(|_| self.context.store.is_slow()) else {
            return self.resolved.op_timeout();
        };
        let Timeouts {
            usual, extended, ..
        } = self.resolved.timeouts();
        let left = self.time_left(&start, &now).unwrap_or(Duration::MAX);
        let timeout = extended.min(left.saturating_add(usual));
        if let Some(head) = head {
            head.heartbeat(now, timeout, false);
        }
        timeout
    }
}

#[allow(
    clippy::manual_async_fn,
    reason = "an async fn would store its arguments twice"
)]
fn run_attempt(
    attempt: PendingAttempt,
    budget: Budget,
    mut head: Option<QueueHead>,
) -> impl Future<Output = Result<NewLease, Box<FailedAttempt>>> + Send + 'static {
    async move {
        let Some(call) = InFlightCall::begin(Arc::clone(&attempt.context.store)) else {
            let error = LockError::Closed { key: attempt.key };
            return Err(FailedAttempt::error(error, Duration::ZERO, None, head));
        };
        // Create the cleanup guard before sending. Unless the guard is cancelled below, it releases
        // any entry that this attempt creates, even if the backend panics or the runtime drops this
        // future.
        let cleanup = attempt.cleanup(&attempt.owner);
        let response = attempt.send(&mut head, budget).await;
        let now = Moment::now();
        let age = attempt.sent.until(&now);
        match response {
            Outcome::Answered(Attempt::Granted(grant)) => {
                if grant.is_unordered {
                    attempt.context.queues.set_order(false);
                }
                if attempt.waits
                    && let Some(session) = head.as_mut().and_then(|head| head.session.as_mut())
                {
                    session.granted();
                }
                let options = &attempt.options;
                let remaining = validity(options.ttl()).saturating_sub(age);
                let is_late = remaining < options.min_validity() || remaining.is_zero();
                let is_closed = attempt.context.store.is_closed();
                if !is_late && !is_closed {
                    cleanup.cancel();
                    let lease = attempt.into_lease(grant, now);
                    lease.activate(&call, head, now);
                    return Ok(NewLease::new(lease));
                }
                let released = cleanup.granted().start(Duration::ZERO);
                let key = attempt.key;
                let error = if is_closed {
                    LockError::Closed { key }
                } else {
                    LockError::Late { key, remaining }
                };
                Err(FailedAttempt::error(error, age, Some(released), head))
            }
            Outcome::Answered(Attempt::Busy(busy)) => {
                cleanup.cancel();
                if attempt.waits && attempt.context.store.capabilities.order {
                    attempt.context.queues.set_order(busy.place.is_some());
                }
                if let Some(head) = &mut head {
                    attempt.keep_place(head, &busy);
                }
                // The holder may be an earlier attempt of this process that got no response, and
                // that the store applied later. No caller has a guard for such an attempt, so
                // release its entry here.
                let abandoned = &attempt.context.store.abandoned;
                if let Some(owner) = abandoned.take_holder(&attempt.key, &busy.holder) {
                    drop(attempt.cleanup(&owner).granted());
                }
                Err(Box::new(FailedAttempt {
                    failure: AttemptFailure::Busy {
                        holder: busy.holder,
                        at: now,
                        in_this_process: false,
                    },
                    latency: age,
                    recheck: busy.recheck,
                    listening: busy.listening,
                    released: None,
                    head,
                }))
            }
            Outcome::NotApplied(error) => {
                cleanup.cancel();
                let error = LockError::from_backend(&attempt.key, error);
                Err(FailedAttempt::error(error, age, None, head))
            }
            Outcome::Unknown(error) => {
                let error = LockError::from_backend(&attempt.key, error);
                Err(FailedAttempt::error(
                    error,
                    age,
                    Some(cleanup.start(age)),
                    head,
                ))
            }
        }
    }
}

impl FailedAttempt {
    /// Returns the failure, and lets the next waiter become the queue head.
    pub(super) fn into_failure(self) -> AttemptFailure {
        self.failure
    }

    fn error(
        error: LockError,
        latency: Duration,
        released: Option<oneshot::Receiver<()>>,
        head: Option<QueueHead>,
    ) -> Box<Self> {
        Box::new(Self {
            failure: AttemptFailure::Error(error),
            latency,
            recheck: None,
            listening: false,
            released,
            head,
        })
    }
}

impl PendingAttempt {
    fn cleanup<'a>(&'a self, owner: &'a Owner) -> CleanupGuard<'a> {
        CleanupGuard::for_attempt(
            &self.context.store,
            self.schedule.releases(),
            &self.key,
            owner,
            self.options.timeouts(),
            self.sent.after(self.options.ttl()),
        )
        .with_metric_label(self.options.metric_label())
    }

    /// Sends the request, and waits for the response until the timeout.
    fn send<'a>(
        &'a self,
        head: &'a mut Option<QueueHead>,
        budget: Budget,
    ) -> impl Future<Output = Outcome<Attempt>> {
        let options = &self.options;
        // An attempt can reserve extra fencing tokens, because each later hand-off needs one.
        // Reserve them only if a hand-off is likely. That is the case if the next waiter could
        // accept this lease, or if the lease may be kept briefly after its release, for a later
        // caller.
        let expects_handoff = head.as_mut().is_some_and(|head| {
            head.next_waiter_satisfies(|next| next.allow_handoff(options, &self.owner))
        });
        let tokens = if expects_handoff || !self.linger.is_zero() {
            options.local_handoff().tokens()
        } else {
            1
        };
        let session = head.as_mut().and_then(|head| head.session.as_mut());
        let park_for = session.and_then(|session| session.park_for.take());
        let session = head.as_ref().and_then(|head| head.session.as_deref());
        let session = session.filter(|_| self.waits);
        let place = session.and_then(|session| session.place.as_ref());
        let mut request = AcquireRequest::new(&self.key, &self.owner, options.ttl())
            .with_tokens(tokens)
            .with_place(place.map(PlaceGuard::place))
            .with_from(self.from.as_ref())
            .with_at_most(self.at_most);
        request.waits = self.waits;
        request.park_for = park_for.filter(|_| self.waits);
        request.wait_kind = self.wait_kind;
        request.max_silence = session.map_or(request.max_silence, StoreSession::max_silence);
        self.context.store.acquire(request, budget)
    }

    fn into_lease(self, grant: Grant, now: Moment) -> Arc<Lease> {
        let grant = match self.from {
            Some(_) => grant,
            None => grant.with_at_most(self.at_most),
        };
        Lease::new(
            self.context,
            self.schedule,
            self.key,
            self.owner,
            grant,
            self.options,
            self.linger,
            self.at_most == 1 && self.from.is_none(),
            self.sent,
            now,
        )
    }

    /// A busy response can assign the waiter a place in the store's queue. This method saves that
    /// place in `head`, so that the waiter's next attempt keeps it.
    fn keep_place(&self, head: &mut QueueHead, busy: &Busy) {
        if busy.place.is_none() && (head.session.is_none() || !self.waits) {
            return;
        }
        let session = head.session.get_or_insert_default();
        session.round_trip = self.sent.elapsed();
        session.is_queued = busy.is_queued;
        session.may_park = busy.may_park;
        session.update_place(
            busy.place.clone(),
            &self.context.store,
            self.schedule.runtime(),
            &self.key,
            self.options.op_timeout(),
        );
    }
}
