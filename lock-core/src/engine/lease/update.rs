//! Updates that the holder requests: extending and shortening the entry. Only one update or renewal
//! is in progress at a time.

use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::answer::RenewalAnswer;
use super::state::State;
use super::{Lease, RETRY_PAUSE};
use crate::backend::Renew;
use crate::policy::{MIN_TTL, check_ttl, validity};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::runtime::shield::Shield;
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{BackendError, BackendErrorKind, LockError};

impl Lease {
    /// Sets the remaining time of the entry to `target`, counted from now.
    pub(crate) async fn renew_for(self: &Arc<Self>, target: Duration) -> Result<(), LockError> {
        check_ttl("ttl", target)?;
        self.update(|_| target, Renew::Exactly).await
    }

    /// Adds `additional` to the remaining time of the entry.
    pub(crate) async fn extend(self: &Arc<Self>, additional: Duration) -> Result<(), LockError> {
        self.update(|left| left.saturating_add(additional), Renew::AtLeast)
            .await
    }

    async fn update(
        self: &Arc<Self>,
        target: impl FnOnce(Duration) -> Duration,
        how: Renew,
    ) -> Result<(), LockError> {
        let store = &self.context.store;
        store.check_any_ttl(&self.key, "extend and renew_for")?;
        self.check_held()?;
        self.context.schedule(&self.key)?;
        let called = Moment::now();
        let permit = self.begin_update().await?;
        self.check_held()?;
        let start = Moment::now();
        let (target, how, left, deadline_capped) = {
            let state = self.state();
            let left = state.entry_time_left(start);
            let target = target(left);
            let how = if target >= left { Renew::AtLeast } else { how };
            (target, how, left, state.deadline_capped)
        };
        check_ttl("remaining time", target)?;
        if deadline_capped && target > left {
            return Err(self.deadline_capped());
        }
        let limit = self
            .options
            .op_timeout()
            .saturating_sub(called.until(&start));
        let request = UpdateRequest {
            start,
            target,
            how,
            limit,
            for_holder: true,
        };
        self.run_update(permit, request).await
    }

    /// Renews the entry for the full ttl, before a lease with less than the usual validity goes to
    /// the caller. Takes at most one operation timeout.
    pub(crate) async fn renew_fully(self: &Arc<Self>) -> Result<(), LockError> {
        let called = Moment::now();
        let permit = self.begin_update().await?;
        if self.has_usual_validity(&Moment::now()) {
            // An automatic renewal was in progress, and has restored the validity.
            return self.check_held().map(drop);
        }
        let start = Moment::now();
        let request = UpdateRequest {
            start,
            target: self.options.ttl(),
            how: Renew::AtLeast,
            limit: self
                .options
                .op_timeout()
                .saturating_sub(called.until(&start)),
            for_holder: true,
        };
        self.run_update(permit, request).await
    }

    /// Sends an update on the runtime that renews the lease, which may be the thread of the
    /// library. Otherwise a caller that blocks its own runtime would keep the update from ending,
    /// and so stop all renewals of the lease.
    async fn run_update(
        &self,
        permit: UpdatePermit,
        request: UpdateRequest,
    ) -> Result<(), LockError> {
        let limit = request.limit;
        let call = permit.run(request);
        let Some(thread) = self.schedule.thread() else {
            return Shield::new(self.schedule.runtime(), call).await;
        };
        match timer::timeout(limit, thread.runtime.spawn(call)).await {
            Some(Ok(answer)) => answer,
            Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
            // The thread of the library did not finish the update in time. An `Observer` of the
            // application may be blocking it.
            Some(Err(_)) | None => Err(self.no_answer()),
        }
    }

    fn no_answer(&self) -> LockError {
        let source = BackendError::no_answer("renew", self.options.op_timeout());
        LockError::from_backend(&self.key, source)
    }

    /// Shortens the entry of a dropped guard in the background, so that it ends at `end`.
    pub(super) fn shorten_in_background(self: &Arc<Self>, end: Deadline) {
        if !self.context.store.capabilities.any_ttl {
            return;
        }
        let (lease, call) = (Arc::clone(self), self.context.store.owned_call());
        self.schedule.runtime().spawn(async move {
            if let Ok(permit) = lease.begin_update_within(lease.adaptive_timeout()).await {
                let start = Moment::now();
                let request = UpdateRequest {
                    start,
                    target: end.left(&start).max(MIN_TTL),
                    how: Renew::Exactly,
                    limit: lease.adaptive_timeout(),
                    for_holder: false,
                };
                // After a failure the entry ends with the ttl that it has.
                drop(permit.run(request).await);
            }
            drop(call);
        });
    }

    /// Waits until no update is in progress, at most for one operation timeout.
    pub(super) async fn begin_update(self: &Arc<Self>) -> Result<UpdatePermit, LockError> {
        self.begin_update_within(self.options.op_timeout()).await
    }

    pub(super) async fn begin_update_within(
        self: &Arc<Self>,
        limit: Duration,
    ) -> Result<UpdatePermit, LockError> {
        let first = UpdatePermit::try_new(self, &mut self.state());
        if let Some(permit) = first {
            return Ok(permit);
        }
        let changed = self.changed.get_or_init(Arc::default);
        let permit = pin!(async {
            loop {
                // Register for the notification before the check, or an update that ends right
                // after the check would not wake this task.
                let finished = changed.notified();
                let permit = {
                    let mut state = self.state();
                    let permit = UpdatePermit::try_new(self, &mut state);
                    state.update_awaited |= permit.is_none();
                    permit
                };
                match permit {
                    Some(permit) => return permit,
                    None => finished.await,
                }
            }
        });
        let permit = timer::timeout(limit, permit).await;
        permit.ok_or_else(|| self.update_in_progress())
    }

    /// The error of an update that was not sent, because an earlier request used up its time limit.
    fn update_in_progress(&self) -> LockError {
        let source = BackendError::transient("an earlier renewal of this lock is not answered yet");
        LockError::from_backend(&self.key, source)
    }

    /// The error of an extension that is refused, because a late copy of a shortening could undo
    /// it.
    fn deadline_capped(&self) -> LockError {
        if !self.context.store.capabilities.resends {
            return self.unknown_outcome();
        }
        LockError::Unsupported {
            key: self.key.clone(),
            what: "extending a lock after it was shortened, because its client may send requests \
                   twice"
                .to_owned(),
        }
    }

    /// Lowers the deadline to the end of `ttl`, counted from `sent`. This must happen before the
    /// request that shortens the entry is sent.
    fn lower_deadline(&self, sent: Moment, ttl: Duration) {
        let mut state = self.state();
        (state.confirmed_at, state.ttl) = (sent, ttl);
        state.deadline = state.deadline.earlier(sent.after(validity(ttl)));
        if self.context.store.capabilities.resends {
            state.deadline_capped = true;
        }
        state.notify();
    }
}

/// The right to send updates for a lease. Dropping it lets the next one start.
pub(crate) struct UpdatePermit(Arc<Lease>);

struct UpdateRequest {
    start: Moment,
    /// The remaining time of the entry at `start`.
    target: Duration,
    how: Renew,
    limit: Duration,
    /// Whether the holder requested the update. Such an update stops when the lease ends.
    for_holder: bool,
}

impl UpdatePermit {
    /// Returns `None` while an update is in progress. `state` is that of `lease`.
    fn try_new(lease: &Arc<Lease>, state: &mut State) -> Option<Self> {
        if std::mem::replace(&mut state.is_updating, true) {
            return None;
        }
        Some(Self(Arc::clone(lease)))
    }

    /// Sends the request until the store answers or the time limit is reached. Retries ask only for
    /// the time that is left until the target, if the store accepts any ttl.
    async fn run(self, request: UpdateRequest) -> Result<(), LockError> {
        let lease = &self.0;
        let _call = lease.context.store.call();
        let UpdateRequest {
            start,
            target,
            how,
            limit,
            for_holder,
        } = request;
        let mut last_error = lease.update_in_progress();
        loop {
            let sent = Moment::now();
            let elapsed = start.until(&sent);
            let ttl = if lease.context.store.capabilities.any_ttl {
                target.saturating_sub(elapsed)
            } else {
                // The store accepts only the lock's own ttl, so a retry must not ask for less.
                target
            };
            if elapsed >= limit {
                return Err(last_error);
            }
            if for_holder {
                // The update runs on after its caller has dropped the future, so the lease may have
                // been released meanwhile.
                lease.check_held()?;
            }
            if how == Renew::Exactly {
                lease.lower_deadline(sent, ttl);
                // The lower deadline needs an earlier renewal or check.
                lease.schedule_renewal();
            } else {
                lease.state().record_request(sent, ttl);
            }
            let unknown = UnknownOutcomeGuard {
                lease,
                how,
                is_known: false,
            };
            let timeout = limit.saturating_sub(elapsed);
            let answer = lease.send_renewal(ttl, how, timeout).await;
            if matches!(answer, RenewalAnswer::Unknown(_) | RenewalAnswer::Missing) {
                drop(unknown);
            } else {
                unknown.resolve();
            }
            let error = match answer {
                RenewalAnswer::Held => {
                    let (now, mut state) = (Moment::now(), lease.state());
                    if how == Renew::Exactly && !lease.context.store.capabilities.resends {
                        // The store has set the ttl by now, so the entry ends within it.
                        state.latest_expiry = now.after(ttl);
                    }
                    lease.confirm(&mut state, now, sent, ttl);
                    drop(state);
                    lease.schedule_renewal();
                    return lease.check_held().map(drop);
                }
                RenewalAnswer::Lost(reason) => {
                    lease.end(&mut lease.state(), reason);
                    return Err(lease.lost(reason));
                }
                RenewalAnswer::Failed(error) | RenewalAnswer::Unknown(error) => error,
                RenewalAnswer::Missing => return Err(lease.no_answer()),
            };
            let may_retry = matches!(
                error.kind(),
                BackendErrorKind::Transient | BackendErrorKind::Unknown
            );
            // An earlier request may have been applied, whatever happened to this one.
            if error.may_have_been_applied() || !matches!(last_error, LockError::Unknown { .. }) {
                last_error = LockError::from_backend(&lease.key, error);
            }
            let pause = RETRY_PAUSE.max(divide(limit, 16));
            if !may_retry || start.elapsed().saturating_add(pause) >= limit {
                return Err(last_error);
            }
            timer::sleep(pause).await;
        }
    }
}

impl Drop for UpdatePermit {
    fn drop(&mut self) {
        telemetry::catch_panic(|| self.0.state().finish_update());
    }
}

/// Marks the outcome of a request as unknown when it is dropped, unless `resolve` was called. So a
/// dropped future or a panic of the backend counts as unknown too.
struct UnknownOutcomeGuard<'a> {
    lease: &'a Lease,
    how: Renew,
    is_known: bool,
}

impl UnknownOutcomeGuard<'_> {
    fn resolve(mut self) {
        self.is_known = true;
    }
}

impl Drop for UnknownOutcomeGuard<'_> {
    fn drop(&mut self) {
        if !self.is_known {
            let mut state = self.lease.state();
            state.outcome_unknown = true;
            state.deadline_capped |= self.how == Renew::Exactly;
        }
    }
}
