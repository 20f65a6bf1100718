//! Keeps the entry in the store after the holder has finished, for work that runs once per period.
//!
//! The lock must stay busy until the period ends, although no process renews it. So one request
//! sets the entry to expire at the end of the period. If that request is lost, the work may run
//! again too early. The request therefore survives a dropped future and the shutdown of the
//! runtime, and is retried until the deadline that the lease had when it ended.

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

/// The state of the future that `keep_for` returns. Automatic renewals continue until the future is
/// first polled. If the future is dropped without being polled, a background task sets the entry's
/// expiry instead.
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
    /// The time at which retries of a failed request stop. It is the deadline that the lease had
    /// when it ended.
    last_try: Deadline,
}

impl Lease {
    /// Ends the lease, and makes its entry expire `period` after the grant. After an error, the
    /// entry expires with its ttl.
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

    /// Ends the lease, and returns the background work that makes its entry expire `period` after
    /// the grant. If that time has already passed, returns `None` and does not end the lease.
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
    /// time `last_try`.
    async fn end_entry_at(
        self: &Arc<Self>,
        end: Deadline,
        last_try: Deadline,
    ) -> Result<(), LockError> {
        // Wait for any renewal in flight, because the store could apply it after this request, and
        // extend the entry. If that wait times out, continue anyway.
        let timeout = self.renewal_timeout();
        let _permit = self.begin_update(self.options.renewal_class(timeout)).await;
        // An earlier request that shortens the entry may still reach the store, and make the entry
        // expire before `end`. In that case, report an unknown outcome even if this update
        // succeeds.
        let is_capped = self.state().validity.is_capped();
        let update = Update {
            end,
            how: Renew::Exactly,
            timeout,
            // Retry for at least one operation timeout from now. The lease's old deadline, at which
            // retries normally stop, may have passed while this task waited for the renewal in
            // flight.
            give_up: last_try.later(Moment::now().after(self.options.op_timeout())),
            for_holder: false,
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
            return Shield::new(spawner.runtime(), spawner.task(entry)).await;
        }
        let loss = lease.release().await?.loss();
        loss.map_or(Ok(()), |reason| Err(lease.lost(reason)))
    }

    /// Ends the lease, and returns the work that sets its entry's expiry. If the period given to
    /// `keep_for` is already over, returns `None`, and the caller must release the lease. After an
    /// error, the entry expires with its ttl.
    fn begin(&mut self) -> Result<Option<KeepEntry>, LockError> {
        let entry = self.lease.close_for(self.period);
        self.has_begun = true;
        entry.inspect_err(|_| self.lease.leave_to_expire())
    }

    fn run_in_background(&mut self) {
        match self.begin() {
            Ok(Some(entry)) => {
                let spawner = self.lease.schedule.spawner();
                let kept = spawner.task(entry);
                spawner.runtime().spawn(boxed(async move {
                    if let Err(error) = kept.await {
                        telemetry::not_kept(&error);
                    }
                }));
            }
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
    type Output = Result<(), LockError>;

    async fn run(&mut self, _delay: Option<EndDelay>) -> Self::Output {
        boxed(self.call.get().end_entry_at(self.end, self.last_try)).await
    }
}
