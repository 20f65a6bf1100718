//! Updates: requests, other than automatic renewals, that change the expiry of an entry.
//!
//! `extend`, `renew_for` and `keep_for` each send an update. The library also sends an update to
//! renew a lease that was handed off with little time left, and to shorten the entry of a guard
//! that was dropped without a release. All updates go through [`Lease::send_update`], which retries
//! the request until the store responds or a timeout expires.
//!
//! A store that declares `Capabilities::merged_renewals` handles one call at a time. On such a
//! store, a holder's `extend` or `renew_for` is sent in the same call as the automatic renewals.
//! Separate calls would pile up at the store, and the renewals of all locks would time out behind
//! them.
//!
//! A request that changes an entry's expiry first waits for an [`UpdatePermit`], so that its lease
//! has only one request in flight. The store could apply two concurrent requests in either order.
//! The lease's deadline would still be safe, but the entry might not expire at the time that the
//! holder asked for last.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use super::permit::UpdatePermit;
use super::renewer::Renewer;
use super::validity::Sent;
use super::{Lease, RETRY_PAUSE};
use crate::backend::{Ownership, Renew};
use crate::engine::client::{Budget, Outcome};
use crate::policy::{MIN_TTL, check_ttl};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{BackendError, LockError};

/// A request to change an entry's expiry: the new expiry, and how long the request may be retried.
#[derive(Clone, Copy)]
pub(super) struct Update {
    pub(super) end: Deadline,
    pub(super) how: Renew,
    /// The timeout of one request.
    pub(super) timeout: Duration,
    /// When to stop retrying. The update fails if the store has not responded by this time.
    pub(super) give_up: Deadline,
    /// Whether to abandon this change of the entry's expiry if the lease ends. It is `false` if the
    /// lease has already ended when the change is requested: in `keep_for`, and when the entry of a
    /// dropped guard is shortened.
    pub(super) for_holder: bool,
    /// Whether `keep_for` sends this update.
    pub(super) is_final: bool,
    /// Whether this request is sent in the next batch of automatic renewals, instead of in a
    /// backend call of its own.
    pub(super) is_merged: bool,
}

impl Lease {
    /// Sets the remaining time of the entry to `target`, counted from now.
    pub(crate) async fn renew_for(self: &Arc<Self>, target: Duration) -> Result<(), LockError> {
        check_ttl("ttl", target)?;
        boxed(self.update(|_| target)).await
    }

    /// Adds `additional` to the remaining time of the entry.
    pub(crate) async fn extend(self: &Arc<Self>, additional: Duration) -> Result<(), LockError> {
        boxed(self.update(|left| left.saturating_add(additional))).await
    }

    /// Changes the remaining time of the entry. `target` maps the current remaining time to the new
    /// one.
    async fn update(
        self: &Arc<Self>,
        target: impl FnOnce(Duration) -> Duration,
    ) -> Result<(), LockError> {
        let store = &self.context.store;
        store.check_any_ttl(&self.key, "extend and renew_for")?;
        self.check_held()?;
        self.context.schedule(&self.key)?;
        let called = Moment::now();
        let permit = self.begin_update(self.options.op_timeout()).await?;
        self.check_held()?;
        let now = Moment::now();
        let entry = self.state().validity.clone();
        let left = entry.entry_time_left(now);
        let target = target(left);
        check_ttl("remaining time", target)?;
        if entry.is_capped() && target > left {
            return Err(self.deadline_capped());
        }
        // Use `Renew::Exactly` only to shorten the entry, because it has a cost: as long as the
        // request may still reach the store, renewals cannot extend the deadline. The `validity`
        // module explains why.
        let how = if target < left {
            // Move the deadline earlier now, without waiting for the task that sends the request.
            // The caller may drop this future before that task runs. The guard would then report
            // the old deadline, although the entry is about to be shortened.
            let mut state = self.state();
            state.validity.shorten(now, target);
            self.schedule_renewal(&mut state, now);
            state.notify();
            Renew::Exactly
        } else {
            Renew::AtLeast
        };
        self.update_for_holder(permit, called, now.after(target), how)
            .await
    }

    /// Renews the entry for the full ttl, so that the caller does not receive a guard with much
    /// less time left than after a new grant. Takes at most one operation timeout.
    pub(crate) async fn renew_fully(self: &Arc<Self>) -> Result<(), LockError> {
        let called = Moment::now();
        let permit = self.begin_update(self.options.op_timeout()).await?;
        let now = Moment::now();
        if self.has_usual_validity(&now) {
            // An automatic renewal finished while this call waited, and has left the lease enough
            // time. No further request is needed.
            return self.check_held().map(drop);
        }
        let end = now.after(self.options.ttl());
        boxed(self.update_for_holder(permit, called, end, Renew::AtLeast)).await
    }

    /// Changes the entry's expiry at the holder's request. `called` is the time at which the holder
    /// asked for the change. This method returns at most one operation timeout after that time.
    ///
    /// The request continues after the caller stops waiting, and has a full operation timeout of
    /// its own. Cancelling it would leave its outcome unknown. That is harmful if the request
    /// shortens the entry: it could still reach the store and undo any later renewal, so no renewal
    /// could safely extend the deadline.
    ///
    /// A lease has only one request in flight at a time, so an unfinished request would block all
    /// its renewals. A spawned task therefore sends the request, and finishes it even if the caller
    /// stops polling. If the lease is renewed on the library's renewal thread, the task runs there
    /// too, and is unaffected if the caller blocks its own runtime.
    async fn update_for_holder(
        self: &Arc<Self>,
        permit: UpdatePermit,
        called: Moment,
        end: Deadline,
        how: Renew,
    ) -> Result<(), LockError> {
        let lease = Arc::clone(self);
        let timeout = self.options.op_timeout();
        let thread = self.schedule.thread();
        // Batch this request with the automatic renewals only if it will run on the same runtime as
        // they do. Adding a request to a batch may spawn the task that sends the batch, and that
        // task must not run on any other runtime.
        let shares_renewal_runtime = thread.is_some() || self.schedule.spawner().is_here();
        let update = Update {
            end,
            how,
            timeout,
            give_up: Moment::now().after(timeout),
            for_holder: true,
            is_final: false,
            is_merged: self.store().capabilities.merged_renewals && shares_renewal_runtime,
        };
        let call = boxed(async move {
            let _permit = permit;
            let was_capped = lease.state().validity.is_capped();
            let response = lease.send_update(update).await;
            if !was_capped && lease.state().validity.is_capped() && lease.check_held().is_ok() {
                telemetry::renewals_end();
            }
            response
        });
        let task = match &thread {
            Some(thread) => thread.runtime.spawn(call),
            None => self.context.schedule(&self.key)?.runtime().spawn(call),
        };
        match timer::timeout(timeout.saturating_sub(called.elapsed()), task).await {
            Some(Ok(response)) => response,
            Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
            Some(Err(_)) | None => {
                let source = BackendError::no_answer("renew", timeout);
                Err(LockError::from_backend(&self.key, source))
            }
        }
    }

    /// Shortens the entry of a dropped guard in the background, so that it expires at `end`.
    pub(super) fn shorten_in_background(self: &Arc<Self>, end: Deadline) {
        if !self.context.store.capabilities.any_ttl {
            return;
        }
        let lease = Arc::clone(self);
        let call = self.context.store.owned_call();
        self.schedule.runtime().spawn(boxed(async move {
            let timeout = lease.renewal_timeout();
            if let Ok(_permit) = lease.begin_update(timeout).await {
                let update = Update {
                    end,
                    how: Renew::Exactly,
                    timeout,
                    give_up: Moment::now().after(timeout),
                    for_holder: false,
                    is_final: false,
                    is_merged: false,
                };
                // Ignore a failure to shorten the entry. The only consequence is that the lock
                // stays busy for longer than intended.
                drop(lease.send_update(update).await);
            }
            drop(call);
        }));
    }

    /// Sends `update`, and retries it until the store responds, an error is permanent, or
    /// `update.give_up` is reached.
    pub(super) async fn send_update(self: &Arc<Self>, update: Update) -> Result<(), LockError> {
        let _call = self.store().call();
        // Wait a sixteenth of the update's timeout between retries, so that an operation such as
        // `extend` can retry several times before it gives up.
        let pause = RETRY_PAUSE.max(divide(update.timeout, 16));
        let mut unknown = None;
        loop {
            let Err(error) = self.send_update_once(&update).await else {
                return Ok(());
            };
            let now = Moment::now();
            let is_last = !error.is_retryable() || update.give_up.left(&now) <= pause;
            // If an earlier request in this loop had an unknown outcome, the store may have applied
            // it. So report `Unknown` instead of the last error.
            //
            // The exception is a `Lost` error that arrives before the requested expiry, because it
            // proves that the lock was lost. After that time, the entry may simply have expired as
            // requested.
            let is_loss =
                matches!(error, LockError::Lost { .. }) && !update.end.left(&now).is_zero();
            if is_last {
                return Err(unknown.filter(|_| !is_loss).unwrap_or(error));
            }
            if matches!(error, LockError::Unknown { .. }) {
                unknown = Some(error);
            }
            timer::sleep(pause).await;
        }
    }

    /// Sends one request for `update`. If `update.is_merged` is set, the request is sent with the
    /// next batch of renewals. Otherwise it gets a backend call of its own.
    async fn send_update_once(self: &Arc<Self>, update: &Update) -> Result<(), LockError> {
        if update.is_merged {
            let response = Renewer::queue_update(self, *update).await;
            return response.unwrap_or_else(|_| Err(self.unknown_outcome()));
        }
        let now = Moment::now();
        let sent = self.start_update(update, now)?;
        let budget = Budget::since(now, update.timeout.min(update.give_up.left(&now)));
        let mut request = self.request(&sent);
        request.is_final = update.is_final;
        let mut outcome = self.store().renew_one(request, budget).await;
        if self.may_reclaim(&outcome) {
            outcome = boxed(self.reclaim(outcome, update.is_final)).await;
        }
        self.finish_update(update, sent, outcome, Moment::now())
    }

    /// Prepares the request for `update`, a change of the entry's expiry, and records `now` as its
    /// send time. Fails if the time limit of `update` has passed. A change that the holder
    /// requested also fails if the lease has ended in the meantime.
    pub(super) fn start_update(
        self: &Arc<Self>,
        update: &Update,
        now: Moment,
    ) -> Result<Sent, LockError> {
        let mut state = self.state();
        self.check_deadline(&mut state, now);
        // Check again that the lease has not ended. This code runs in a background task, so the
        // holder may have released the lock after it called a method such as `extend`.
        if update.for_holder {
            state.check().map_err(|reason| self.lost(reason))?;
        }
        if update.give_up.left(&now).is_zero() {
            return Err(self.update_in_progress());
        }
        let ttl = if self.store().capabilities.any_ttl {
            update.end.left(&now).max(MIN_TTL)
        } else {
            // This store can renew an entry only for the lock's configured ttl, so always request
            // the full ttl. If this request is a retry, the entry then expires later than
            // originally requested.
            self.options.ttl()
        };
        let sent = state.validity.sending(now, ttl, update.how);
        if update.how == Renew::Exactly {
            // The deadline may now be earlier, so reschedule the renewal, and wake the tasks that
            // wait for a loss.
            self.schedule_renewal(&mut state, now);
            state.notify();
        }
        Ok(sent)
    }

    /// Updates the lease after a request to change its entry's expiry has succeeded or failed.
    pub(super) fn finish_update(
        self: &Arc<Self>,
        update: &Update,
        sent: Sent,
        outcome: Outcome<Ownership>,
        now: Moment,
    ) -> Result<(), LockError> {
        let ttl = sent.ttl();
        let mut state = self.apply(sent, &outcome, now);
        if let Some(reason) = outcome.loss() {
            state.settle_notice();
            return Err(self.lost(reason));
        }
        outcome.into_result(&self.key)?;
        // Reschedule the next automatic renewal, unless this request extended the entry to less
        // than the full ttl. Such a small extension must not postpone the renewal, which restores
        // the full ttl.
        if update.how == Renew::Exactly || ttl >= self.options.ttl() {
            self.schedule_renewal(&mut state, now);
        }
        if update.for_holder {
            state.check().map_err(|reason| self.lost(reason))?;
        }
        Ok(())
    }

    /// The error for an extension that is rejected because an earlier request to shorten the entry
    /// may still reach the store, and undo the extension.
    fn deadline_capped(&self) -> LockError {
        if !self.context.store.capabilities.resends {
            return self.unknown_outcome();
        }
        LockError::Unsupported {
            key: self.key.clone(),
            what: "extending a lock after it was shortened, because the store's client library \
                   may resend the request that shortened the lock, and undo the extension"
                .to_owned(),
        }
    }
}
