//! The end of a lease: released by its holder or a shutdown, left to expire, or moved to another
//! process. Retries of a release run in `engine/release/cleanup.rs`.
//!
//! Code that gives up a lease first marks it as closed, and only then sends a request to the store.
//! So the guard is invalid before the store can grant the lock to another process. Only the first
//! caller that closes a lease is responsible for its entry, so a drop, a shutdown and a release can
//! safely race.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::Either;

use super::state::{EntryState, Transfer};
use super::unnoticed::{Releasing, UnnoticedLoss};
use super::work_end::WorkEnd;
use super::{HeadPosition, Lease, Schedule};
use crate::backend::Ownership;
use crate::engine::client::{Budget, InFlightCall, Outcome, PendingRelease};
use crate::engine::queue::OFFER_TIMEOUT;
use crate::engine::release::cleanup::CleanupGuard;
use crate::policy::validity;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::shield::Shield;
use crate::runtime::yielding::let_ready_tasks_run;
use crate::types::error::{LockError, LossReason};

/// What to do with the store's entry when a lease is closed.
pub(super) enum ReleasePlan {
    /// The caller must ask the store to release the entry, which could otherwise last until
    /// `latest_expiry`. The `successor` field blocks this process's next attempt for the lock. Keep
    /// it until the store has responded to the release, and then drop it.
    Send {
        /// When the lease was closed.
        now: Moment,
        latest_expiry: Deadline,
        successor: Successor,
        /// Makes a shutdown wait for the release. The shutdown cannot find the lease itself,
        /// because the lease is no longer in the timer queue.
        call: InFlightCall<Arc<Lease>>,
    },
    /// The entry is known to be gone.
    Gone(Ownership),
    /// The lease was already closed.
    AlreadyClosed,
}

/// Blocks this process's attempts for the lock until this value is dropped. The releasing task
/// keeps the value until the store has responded to the release, because an attempt that is sent
/// before then would find the lock busy.
pub(super) enum Successor {
    /// Occupies the head position of the lock's wait queue. The next waiter cannot become the queue
    /// head until this value is dropped.
    Queue { _position: HeadPosition },
    /// Marks the lock's release as in flight. Calls like `try_acquire` then wait for the release
    /// before they send their attempt. This variant is for a lease that does not block this
    /// process's wait queue, such as the lease of a shared lock.
    Anyone { _pending: PendingRelease },
}

impl Lease {
    /// Ends the lease and decides whether its entry must be released. Only the first call for a
    /// lease returns [`ReleasePlan::Send`].
    pub(super) fn close(self: &Arc<Self>, reason: LossReason) -> ReleasePlan {
        let now = Moment::now();
        let (call, (mut state, ended, was_closed)) =
            InFlightCall::unschedule(Arc::clone(self), || {
                let mut state = self.state();
                let ended = state.ended;
                let was_closed = state.entry == EntryState::Closed;
                state.entry = EntryState::Closed;
                if !was_closed {
                    self.end(&mut state, reason);
                }
                (state, ended, was_closed)
            });
        if !was_closed {
            // The waiters of this process stay blocked until the store responds to the release, or
            // the lease's deadline passes. Move the deadline earlier, so that a release that hangs
            // blocks them only slightly longer than its timeout.
            let timeout = self.options.op_timeout().saturating_add(OFFER_TIMEOUT);
            state.validity.lower_deadline(now.after(timeout));
        }
        match ended {
            Some(LossReason::Absent) => ReleasePlan::Gone(Ownership::Absent),
            Some(LossReason::Taken) => ReleasePlan::Gone(Ownership::Taken),
            Some(_) if was_closed => ReleasePlan::AlreadyClosed,
            _ => ReleasePlan::Send {
                now,
                latest_expiry: state.validity.latest_expiry(),
                successor: match self.take_head_position(&mut state) {
                    Some(_position) => Successor::Queue { _position },
                    None => Successor::Anyone {
                        _pending: self.context.store.pending_releases.add(&self.key),
                    },
                },
                call,
            },
        }
    }

    /// Ends the lease without a release, so that the lock stays busy until the entry expires. A
    /// renewal or extension whose response is missing may have made the entry last longer than the
    /// holder expects. In that case, a background task shortens the entry to the expected expiry.
    pub(crate) fn leave_to_expire(self: &Arc<Self>) {
        let work_end = self.take_notice();
        let plan = self.close(LossReason::Released);
        self.report_in_background(work_end, None);
        let ReleasePlan::Send {
            now, latest_expiry, ..
        } = plan
        else {
            return;
        };
        let entry = self.state().validity.clone();
        let drift = entry.ttl().saturating_sub(validity(entry.ttl()));
        let left = entry.entry_time_left(now);
        if latest_expiry.left(&now).saturating_sub(left) > drift {
            self.shorten_in_background(now.after(left));
        }
    }

    /// Gives up the lock. If a hand-off is possible, the lease goes to the next waiter of this
    /// process. Otherwise this method releases the entry in the store, and waits at most one
    /// operation timeout for the response. If it must send that release outside a runtime, it
    /// returns an error and releases the entry in the background.
    pub(crate) async fn release(self: &Arc<Self>, work_end: WorkEnd) -> Result<(), LockError> {
        if self.try_hand_off() {
            // Yield so that the next holder can start, even if the caller never awaits again.
            //
            // Do not use tokio's `yield_now`, which resumes this task only after all other ready
            // tasks. By then every waiter could have had its turn. The last one would find the wait
            // queue empty, and release the lock in the store. A caller that locks in a loop would
            // then need a round trip to the store instead of getting a hand-off.
            let_ready_tasks_run().await;
            return Ok(());
        }
        let (now, latest_expiry, successor, call) = match self.close(LossReason::Released) {
            ReleasePlan::Send {
                now,
                latest_expiry,
                successor,
                call,
            } => (now, latest_expiry, successor, call),
            ReleasePlan::Gone(found) => {
                self.waive_notice();
                return self.release_result(work_end, Ok(found));
            }
            // A shutdown that releases the lock after the work is no loss.
            ReleasePlan::AlreadyClosed => return work_end.check(self),
        };
        if matches!(work_end, WorkEnd::Lost(_)) {
            self.waive_notice();
        }
        if !self.schedule.spawner().is_here()
            && let Err(error) = self.context.schedule(&self.key)
        {
            // The caller gets a loss that is known now, but not one that the release reveals.
            let unreturned = work_end.check(self).is_ok().then_some(work_end);
            let releasing = Releasing::new(self, successor, unreturned);
            drop(self.cleanup(&self.schedule, latest_expiry, Some(releasing)));
            return self.release_result(work_end, Err(error));
        }
        let call = async move {
            let lease = call.get();
            let cleanup = lease.cleanup(&lease.schedule, latest_expiry, None);
            let response = lease.send_release(now).await;
            if response.is_ok() {
                cleanup.cancel();
            }
            drop(successor);
            let result = lease.release_result(work_end, response);
            (UnnoticedLoss::new(lease, &result), result)
        };
        let (loss, result) = Shield::new(self.schedule.runtime(), call).await;
        loss.dismiss();
        result
    }

    /// Sends the release, and waits at most one operation timeout for the response. The timeout
    /// counts from `now`, which must be current: the caller must not await between reading the
    /// clock and calling this method. If the entry is missing, a second request within the same
    /// timeout may ask whether a restart has lost it.
    pub(super) fn send_release(
        &self,
        now: Moment,
    ) -> impl Future<Output = Result<Ownership, LockError>> {
        let store = self.store();
        let timeouts = self.options.timeouts();
        let budget = Budget::since(now, timeouts.usual).for_lock(timeouts);
        let release = store.release(&self.key, &self.owner, budget);
        let outcome = release.then(move |outcome| {
            if !self.may_reclaim(&outcome) {
                return Either::Left(ready(outcome));
            }
            // Boxed, because it is rare.
            Either::Right(boxed(async move {
                if self.was_only_lost_by_store(now).await {
                    Outcome::Answered(Ownership::Held)
                } else {
                    outcome
                }
            }))
        });
        outcome.map(|outcome| {
            let response = outcome.into_result(&self.key);
            store.count_release(&self.key, self.options.metric_label(), &response);
            response
        })
    }

    /// Like [`release`](Self::release), but does not wait.
    pub(crate) fn release_in_background(self: &Arc<Self>) {
        if !self.try_hand_off() {
            self.release_on(&self.schedule, LossReason::Released);
        }
    }

    /// Releases the entry in the background on the runtime of `schedule`, without a hand-off. If
    /// the lease was acquired on a different runtime, both runtimes send the release, because
    /// either of them may be about to shut down.
    pub(crate) fn release_on(self: &Arc<Self>, schedule: &Arc<Schedule>, reason: LossReason) {
        let work_end = self.take_notice();
        match self.close(reason) {
            ReleasePlan::Send {
                latest_expiry,
                successor,
                call: _call,
                ..
            } => {
                let releasing = Releasing::new(self, successor, work_end);
                let cleanup = self.cleanup(schedule, latest_expiry, Some(releasing));
                if !Arc::ptr_eq(schedule, &self.schedule) {
                    drop(cleanup.repeated());
                    drop(self.cleanup(&self.schedule, latest_expiry, None));
                }
            }
            ReleasePlan::Gone(found) => self.report_in_background(work_end, Some(found)),
            ReleasePlan::AlreadyClosed => self.report_in_background(work_end, None),
        }
    }

    /// Releases the lease in the background for a shutdown. This applies to a lease that a guard
    /// holds, and also to a lease that is waiting to be handed off.
    pub(crate) fn shut_down(self: &Arc<Self>) {
        // If the lease's runtime has shut down, send the release from the caller's runtime.
        let is_abandoned = self.schedule.is_abandoned();
        let here = is_abandoned.then(|| self.context.schedule(&self.key).ok());
        let schedule = here.flatten().unwrap_or_else(|| Arc::clone(&self.schedule));
        self.release_on(&schedule, LossReason::ShutDown);
    }

    /// Returns a guard that releases the entry in a background task when it is dropped.
    ///
    /// `releasing` blocks the wait queue: no waiter of this process sends an attempt until it is
    /// dropped. The background task keeps it until the first release request has finished. The task
    /// also keeps the lease alive until then. If the lease were dropped, the waiters would consider
    /// it expired and send an attempt too early.
    pub(super) fn cleanup<'a>(
        self: &'a Arc<Self>,
        schedule: &'a Schedule,
        latest_expiry: Deadline,
        releasing: Option<Releasing>,
    ) -> CleanupGuard<'a, Releasing> {
        CleanupGuard::for_entry(
            &self.context.store,
            schedule.releases(),
            &self.key,
            &self.owner,
            self.options.timeouts(),
            latest_expiry,
            releasing,
        )
        .with_metric_label(self.options.metric_label())
    }

    /// Ends the lease for a hand-over, and leaves the entry in the store for the process that takes
    /// the lock over. Returns the time left until the deadline. If an earlier request of this lease
    /// may still change the entry, or the entry is pinned, this method fails and changes nothing.
    pub(crate) async fn detach(self: &Arc<Self>) -> Result<Duration, LockError> {
        let _permit = self.begin_update(self.options.op_timeout()).await?;
        let mut state = self.state();
        let now = Moment::now();
        self.check_deadline(&mut state, now);
        state.check().map_err(|reason| self.lost(reason))?;
        if state.transfer == Transfer::Forbidden {
            return Err(self.unsupported("a ticket for a lock that has a write condition"));
        }
        if !state.validity.is_settled() {
            return Err(self.unknown_outcome());
        }
        let remaining = state.remaining(&self.options, now);
        state.entry = EntryState::Closed;
        self.end(&mut state, LossReason::Released);
        let head_position = self.take_head_position(&mut state);
        drop(state);
        drop(head_position);
        Ok(remaining)
    }
}
