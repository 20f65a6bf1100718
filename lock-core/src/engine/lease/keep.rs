//! Keeps the entry in the store after the holder has finished, for work that runs once per period.
//!
//! The lock must stay busy until the period ends, although no process renews it. So one request
//! sets the entry to expire at the end of the period. If that request is lost, the work may run
//! again too early. The request therefore continues even if the caller drops its future or the
//! runtime shuts down. After a failure, it is retried until the holder's last deadline passes.

use std::sync::Arc;
use std::time::Duration;

use super::Lease;
use super::release::{ReleasePlan, Successor};
use super::update::Update;
use crate::backend::Renew;
use crate::engine::client::InFlightCall;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::shield::Shield;
use crate::runtime::spawner::{EndDelay, Job};
use crate::telemetry;
use crate::types::error::{LockError, LossReason};

/// The state of the future that `keep_for` returns. The first poll stops the automatic renewals,
/// and starts the request that sets the entry's final expiry. If the future is dropped before its
/// first poll, the same work is done in the background.
struct KeepCall {
    lease: Arc<Lease>,
    period: Duration,
    has_begun: bool,
}

/// The background work of `keep_for`: after the lease has ended, it makes the entry expire at the
/// end of the period for which the lock must stay busy.
struct KeepEntry {
    /// Keeps the next waiter of this process from sending an attempt until the store has responded
    /// to the request that sets the entry's expiry.
    _successor: Successor,
    call: InFlightCall<Arc<Lease>>,
    /// When the period given to `keep_for` ends, and the entry should expire.
    end: Deadline,
    /// When to stop retrying the request that sets the entry's expiry. This is the deadline that
    /// the lease had when `keep_for` was called. If it is less than one operation timeout away,
    /// retries continue for one operation timeout instead.
    last_try: Deadline,
}

/// The error of a [`KeepEntry`], if it has failed. Unless a caller takes the error out, it is
/// reported when this value is dropped.
struct KeepError(Option<LockError>);

impl Lease {
    /// Ends the lease, and makes its entry expire `period` after the grant. If this call fails, the
    /// entry is not released, and expires when its ttl runs out.
    pub(crate) fn keep_for(
        self: &Arc<Self>,
        period: Duration,
    ) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let call = KeepCall {
            lease: Arc::clone(self),
            period,
            has_begun: false,
        };
        call.run()
    }

    /// Performs the first step of `keep_for`, which keeps the lock busy for `period` after the
    /// grant. This step ends the lease, and returns the background work that sets the entry's
    /// expiry. The caller must run that work. If the period is already over, this method returns
    /// `None` and does not end the lease.
    fn close_for(self: &Arc<Self>, period: Duration) -> Result<Option<KeepEntry>, LockError> {
        let time_left = self.check_held()?;
        let now = Moment::now();
        let end = self.state().granted.after(period);
        if end.left(&now).is_zero() {
            return Ok(None);
        }
        self.context.store.check_any_ttl(&self.key, "keep_for")?;
        match self.close(LossReason::Released) {
            ReleasePlan::Send {
                successor, call, ..
            } => Ok(Some(KeepEntry {
                _successor: successor,
                call,
                end,
                last_try: now.after(time_left),
            })),
            _ => self.check_held().map(|_| None),
        }
    }

    /// Asks the store to let the entry expire at the time `end`. Retries a failed request until the
    /// time `last_try`, and for at least one operation timeout.
    async fn end_entry_at(
        self: &Arc<Self>,
        end: Deadline,
        last_try: Deadline,
    ) -> Result<(), LockError> {
        // Wait for any renewal in flight before setting the entry's final expiry. Otherwise the
        // renewal could reach the store last, and keep the entry past that expiry. If the wait
        // times out, continue anyway.
        let timeout = self.renewal_timeout();
        let _permit = self.begin_update(self.options.renewal_class(timeout)).await;
        // A previous request to shorten the entry may still be on its way to the store. If it
        // arrives after this update, the entry may expire too early. So while such a request is
        // possible, report an unknown outcome even if this update succeeds.
        let is_capped = self.state().validity.is_capped();
        let update = Update {
            end,
            how: Renew::Exactly,
            timeout,
            // Keep retrying a failed request for at least one operation timeout from now. This task
            // may have used up the normal retry period while it waited for a renewal to finish.
            give_up: last_try.later(Moment::now().after(self.options.op_timeout())),
            for_holder: false,
            is_final: true,
            is_merged: false,
        };
        self.send_update(update).await?;
        if is_capped {
            return Err(self.unknown_outcome());
        }
        Ok(())
    }
}

impl KeepCall {
    async fn run(mut self) -> Result<(), LockError> {
        let lease = Arc::clone(&self.lease);
        lease.context.schedule(&lease.key)?;
        let spawner = lease.schedule.spawner();
        if let Some(entry) = self.begin()? {
            let mut error = Shield::new(spawner.runtime(), spawner.task(entry)).await;
            return error.0.take().map_or(Ok(()), Err);
        }
        lease.release(lease.work_end()).await
    }

    /// Starts a `keep_for` call by ending the lease. Returns the remaining step, which the caller
    /// must run: it sets the entry to expire when the requested period has passed, counted from the
    /// grant.
    ///
    /// Returns `None` if the grant is already at least `self.period` old. The caller must then
    /// release the lease. If this method fails, the entry is left to expire with its ttl.
    fn begin(&mut self) -> Result<Option<KeepEntry>, LockError> {
        let entry = self.lease.close_for(self.period);
        self.has_begun = true;
        entry.inspect_err(|_| self.lease.leave_to_expire())
    }

    fn run_in_background(&mut self) {
        match self.begin() {
            Ok(Some(entry)) => self.lease.schedule.spawner().spawn(entry),
            Ok(None) => self.lease.release_in_background(),
            Err(error) => telemetry::not_kept(&error),
        }
    }
}

impl Drop for KeepCall {
    fn drop(&mut self) {
        if !self.has_begun {
            self.run_in_background();
        }
    }
}

impl Job for KeepEntry {
    type Output = KeepError;

    async fn run(&mut self, _delay: Option<EndDelay>) -> Self::Output {
        let kept = boxed(self.call.get().end_entry_at(self.end, self.last_try)).await;
        KeepError(kept.err())
    }
}

impl Drop for KeepError {
    fn drop(&mut self) {
        if let Some(error) = &self.0 {
            telemetry::not_kept(error);
        }
    }
}
