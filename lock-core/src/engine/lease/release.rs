//! The end of a lease: released by its holder or a shutdown, left to expire, or moved to another
//! process. Retries of a release run in `engine/release/cleanup.rs`.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::state::EntryState;
use super::{HeadSlot, Lease, Schedule};
use crate::engine::queue::CLAIM_TIMEOUT;
use crate::engine::release::cleanup::CleanupGuard;
use crate::engine::release::pending::PendingRelease;
use crate::engine::store_handle::InFlightCall;
use crate::policy::validity;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::shield::Shield;
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{BackendError, LockError, LossReason};
use crate::types::released::Released;

/// What to do with the store's entry when a lease is closed.
pub(super) enum ReleasePlan {
    /// Release it. It may last until `latest_expiry`. Drop `successor` after the store has
    /// answered.
    Send {
        /// `None` where tokio's clock is gone.
        now: Option<Moment>,
        latest_expiry: Deadline,
        successor: Successor,
    },
    /// The entry is known to be gone.
    Gone(Released),
    /// The lease was closed before, for this reason.
    AlreadyClosed(LossReason),
}

/// What later attempts of this process wait for, because the lock is busy until the store has
/// answered the release.
pub(super) enum Successor {
    /// The next waiter of the queue gets this position.
    Queue { _slot: HeadSlot },
    /// The lease had no position, because others may hold the lock at the same time.
    Anyone { _pending: PendingRelease },
}

/// Lets tasks run that were woken before.
///
/// `yield_now` would put the caller behind all tasks that are ready. A caller that wants the lock
/// again at once would then find that it has passed through the whole queue and back to the store.
async fn yield_to_woken_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Lease {
    /// Ends the lease and decides whether its entry must be released. Only the first call for a
    /// lease returns [`ReleasePlan::Send`].
    pub(super) fn close(&self, reason: LossReason) -> ReleasePlan {
        // The clock panics while a runtime or thread is being destroyed.
        let mut now = None;
        telemetry::catch_panic(|| now = Some(Moment::now()));
        let mut state = self.state();
        let was_closed =
            std::mem::replace(&mut state.entry, EntryState::Closed) == EntryState::Closed;
        let ended = state.ended;
        if !was_closed {
            if let Some(now) = now {
                let timeout = self.options.op_timeout().saturating_add(CLAIM_TIMEOUT);
                state.deadline = state.deadline.earlier(now.after(timeout));
            }
            self.end(&mut state, reason);
        }
        match ended {
            Some(LossReason::Absent) => ReleasePlan::Gone(Released::Expired),
            Some(LossReason::Taken) => ReleasePlan::Gone(Released::TakenOver),
            Some(reason) if was_closed => ReleasePlan::AlreadyClosed(reason),
            _ => ReleasePlan::Send {
                now,
                latest_expiry: state.latest_expiry,
                successor: match self.take_head_slot(&mut state) {
                    Some(_slot) => Successor::Queue { _slot },
                    None => Successor::Anyone {
                        _pending: self.context.store.pending_releases.add(&self.key),
                    },
                },
            },
        }
    }

    /// Ends the lease, and keeps the lock until the ttl ends. If a request without an answer may
    /// have made the entry last longer than the guard, it is shortened in the background.
    pub(crate) fn leave_to_expire(self: &Arc<Self>) {
        // As in `release`, until the update is counted itself.
        let _call = self.context.store.call();
        let (end, latest_expiry, drift) = {
            let state = self.state();
            let drift = state.ttl.saturating_sub(validity(state.ttl));
            let end = state.confirmed_at.after(state.ttl);
            (end, state.latest_expiry, drift)
        };
        let plan = self.close(LossReason::Released);
        // The clock panics while a runtime or thread is being destroyed. The entry stays as it is.
        telemetry::catch_panic(|| {
            let now = Moment::now();
            let is_ours = matches!(plan, ReleasePlan::Send { .. });
            if is_ours && latest_expiry.left(&now).saturating_sub(end.left(&now)) > drift {
                self.shorten_in_background(end);
            }
        });
    }

    /// Hands the lease off to the next waiter, or releases the entry. Waits for the answer, at most
    /// for one operation timeout. Outside a runtime the entry is released in the background.
    pub(crate) async fn release(self: &Arc<Self>) -> Result<Released, LockError> {
        // Before the lease leaves the schedule: a shutdown finds either it or this call.
        let call = InFlightCall::new(Arc::clone(self));
        if self.try_hand_off() {
            drop(call);
            // The next holder runs before the caller goes on, which may never await again.
            yield_to_woken_tasks().await;
            return Ok(Released::Released);
        }
        let (now, latest_expiry, successor) = match self.close(LossReason::Released) {
            ReleasePlan::Send {
                now,
                latest_expiry,
                successor,
            } => (now, latest_expiry, successor),
            ReleasePlan::Gone(released) => return Ok(released),
            ReleasePlan::AlreadyClosed(reason) => return Err(self.lost(reason)),
        };
        if !self.schedule.spawner().is_here()
            && let Err(error) = self.context.schedule(&self.key)
        {
            drop(self.cleanup(&self.schedule, latest_expiry, Some(successor)));
            return Err(error);
        }
        let call = async move {
            let lease = call.get();
            let cleanup = lease.cleanup(&lease.schedule, latest_expiry, None);
            let answer = lease.send_release(now).await;
            telemetry::released(&lease.key, &answer);
            if answer.is_ok() {
                cleanup.cancel();
            }
            drop(successor);
            answer
        };
        Shield::new(self.schedule.runtime(), call).await
    }

    /// `now` was read in the poll in which this is polled first.
    async fn send_release(&self, now: Option<Moment>) -> Result<Released, LockError> {
        let store = &self.context.store;
        let timeout = self.options.op_timeout();
        let release = store.backend.release(&self.key, &self.owner);
        let answer = timer::request_timeout(now, timeout, release).await;
        let answer = answer.unwrap_or_else(|| Err(BackendError::no_answer("release", timeout)));
        Released::from_answer(store.capabilities.resends, &self.key, answer)
    }

    /// Like [`release`](Self::release), but does not wait.
    pub(crate) fn release_in_background(self: &Arc<Self>) {
        // As in `release`.
        let _call = self.context.store.call();
        let mut handed_off = false;
        telemetry::catch_panic(|| handed_off = self.try_hand_off());
        if !handed_off {
            self.release_on(&self.schedule, LossReason::Released);
        }
    }

    /// Releases the entry on the runtime of `schedule`, without a hand-off. If the lease has
    /// another runtime, that one releases it too: either may be about to end.
    pub(crate) fn release_on(self: &Arc<Self>, schedule: &Arc<Schedule>, reason: LossReason) {
        // As in `release`, until the release is counted itself.
        let _call = self.context.store.call();
        if let ReleasePlan::Send {
            latest_expiry,
            successor,
            ..
        } = self.close(reason)
        {
            drop(self.cleanup(schedule, latest_expiry, Some(successor)));
            if !Arc::ptr_eq(schedule, &self.schedule) {
                drop(self.cleanup(&self.schedule, latest_expiry, None));
            }
        }
    }

    /// Releases the lease in the background, whether it is held or offered. Returns `false` if it
    /// was closed before.
    pub(crate) fn shut_down(self: &Arc<Self>) -> bool {
        // Before the lease leaves the schedule, as in `release`.
        let _call = self.context.store.call();
        let is_open = self.state().entry != EntryState::Closed;
        // If the runtime of the lease has ended, the store may still work on that of the caller.
        let is_abandoned = self.schedule.is_abandoned();
        let here = is_abandoned.then(|| self.context.schedule(&self.key).ok());
        let schedule = here.flatten().unwrap_or_else(|| Arc::clone(&self.schedule));
        self.release_on(&schedule, LossReason::ShutDown);
        is_open
    }

    /// Releases the entry in the background when the result is dropped, and drops `successor` after
    /// the first answer. Until then the queue must find this lease.
    fn cleanup<'a>(
        self: &'a Arc<Self>,
        schedule: &'a Schedule,
        latest_expiry: Deadline,
        successor: Option<Successor>,
    ) -> CleanupGuard<'a, (Successor, Arc<Self>)> {
        CleanupGuard::for_entry(
            &self.context.store,
            schedule.releases(),
            &self.key,
            &self.owner,
            self.options.op_timeout(),
            latest_expiry,
            successor.map(|successor| (successor, Arc::clone(self))),
        )
    }

    /// Ends the lease for its holder, and leaves the entry to the process that resumes it. Fails
    /// without a change while the outcome of a request is unknown.
    pub(crate) async fn detach(self: &Arc<Self>) -> Result<Duration, LockError> {
        let _permit = self.begin_update().await?;
        let mut state = self.state();
        let now = Moment::now();
        self.check_deadline(&mut state, now);
        if let Some(reason) = state.ended {
            return Err(self.lost(reason));
        }
        if state.outcome_unknown || state.deadline_capped {
            return Err(self.unknown_outcome());
        }
        let remaining = state.remaining(&self.options, now);
        state.entry = EntryState::Closed;
        self.end(&mut state, LossReason::Released);
        let head_slot = self.take_head_slot(&mut state);
        drop(state);
        drop(head_slot);
        Ok(remaining)
    }
}
