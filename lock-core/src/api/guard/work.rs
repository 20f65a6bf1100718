//! Work under a guard: how it is cancelled by a loss and counted for a stop, and how its lock ends.

use std::future::{Future, pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::Either;

use super::LockGuard;
use crate::api::body::{Held, InBody, OwnedBody, Work, run_while_held};
use crate::engine::lease::unnoticed::UnnoticedLoss;
use crate::engine::shutdown::Call;
use crate::policy::GuardPolicy;
use crate::telemetry;
use crate::types::error::LockError;

impl LockGuard {
    /// Runs `future` while the lock is held. The deadline is checked before each poll and at the
    /// end.
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the lock was lost before `future` was done. In that case `future`
    ///   is dropped at its current await point.
    /// - [`LockError::Closed`] if a [stop](crate::Locks::stop) refuses the work. In that case
    ///   `future` is never polled.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `future`.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # async fn write_report() -> u32 { 7 }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// let rows = guard.run(write_report()).await?;
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    pub fn run<F: Future>(&self, future: F) -> impl Future<Output = Result<F::Output, LockError>> {
        let work = self.count_work();
        let is_refused = work.is_none();
        let loss = async move {
            if is_refused {
                return self.refusal();
            }
            let never = pin!(pending::<!>());
            let Err(lost) = run_while_held(never, self.lost(), || self.check()).await;
            lost
        };
        OwnedBody {
            body: Some(future),
            loss,
            held: self,
            work,
        }
    }

    /// Counts work under this guard, so that a graceful stop waits for it. Returns `None` if the
    /// stop refuses the work, which must then not start.
    pub(crate) fn count_work(&self) -> Option<Work> {
        let store = self.lease.store();
        let is_nested = || self.work.get().is_some() || InBody::is_entered();
        if store
            .workload
            .admits_only_nested_work
            .load(Ordering::SeqCst)
            && !is_nested()
        {
            return None;
        }
        Call::begin(Arc::clone(&store.workload.bodies))
    }

    /// The error for work that a stop has refused.
    pub(crate) fn refusal(&self) -> LockError {
        let key = self.key().clone();
        self.check().err().unwrap_or(LockError::Closed { key })
    }

    /// Counts the guard itself as work. If the count ended with the body, a graceful stop could
    /// shut the lock down before [`finish`](Self::finish), and finished work would count as lost.
    ///
    /// If a stop refuses the work, the lock is released whatever the policy is, because no work has
    /// run that it should keep from repeating.
    pub(crate) fn begin_work(&self) -> Result<(), LockError> {
        let Some(work) = self.count_work() else {
            self.lease.release_in_background();
            let key = self.key().clone();
            return Err(LockError::Closed { key });
        };
        drop(self.work.set(work));
        Ok(())
    }

    /// Takes the count of [`begin_work`](Self::begin_work), for a step that outlives the guard.
    pub(crate) fn take_work(&mut self) -> Option<Work> {
        self.work.take()
    }

    /// Like [`run`](Self::run), for a body whose caller gives the guard up afterwards. It returns
    /// the output of `future` even if the lock was lost at the end. Call
    /// [`begin_work`](Self::begin_work) before you create the body.
    pub(crate) fn run_until_lost<F: Future>(
        &self,
        future: Pin<&mut F>,
    ) -> impl Future<Output = Result<F::Output, LockError>> {
        run_while_held(InBody::run(future), self.lost(), move || self.check())
    }

    /// Gives up the lock after the protected code has run. If the code has `failed`, releases the
    /// lock as the policy says. Otherwise it also returns an error if the lock was lost, and with a
    /// `period` it keeps the lock until that long after the grant.
    pub(crate) async fn finish(
        mut self,
        failed: bool,
        period: Option<Duration>,
    ) -> Result<(), LockError> {
        if failed {
            let _ = self.give_up(Self::release_by_policy).await;
            return Ok(());
        }
        self.check()?;
        let _work = self.take_work();
        let ended = match period {
            Some(period) => self.keep_for(period).await,
            None => self.release_by_policy().await,
        };
        after_work(ended, period)
    }

    /// Ends the lock with `release`, for a caller that cannot return a loss. It is logged instead.
    pub(crate) fn give_up<F: Future<Output = Result<(), LockError>>>(
        self,
        release: impl FnOnce(Self) -> F,
    ) -> impl Future<Output = F::Output> {
        let lease = self.lease();
        release(self).inspect(move |released| drop(UnnoticedLoss::new(&lease, released)))
    }

    /// For a guard of the library that protects no work, so that its loss needs no report.
    pub(crate) fn without_notice(self) -> Self {
        self.lease.waive_notice();
        self
    }

    /// Releases the lock as the policy says. The work counts as ended at this call, and not at the
    /// first poll.
    pub(crate) fn release_by_policy(self) -> impl Future<Output = Result<(), LockError>> {
        if self.policy == Some(GuardPolicy::LeaveToExpire) {
            return Either::Left(ready(self.check()));
        }
        Either::Right(self.release())
    }
}

impl Held for LockGuard {
    fn check_held(&self) -> Result<(), LockError> {
        self.check()
    }
}

/// Converts the result of releasing the lock, or of keeping it for `period`, for a caller whose
/// work is done. Only a lost lock is an error for that caller.
pub(crate) fn after_work(
    ended: Result<(), LockError>,
    period: Option<Duration>,
) -> Result<(), LockError> {
    match ended {
        Err(error @ LockError::Lost { .. }) => return Err(error),
        Err(error) if period.is_some() => telemetry::not_kept(&error),
        _ => {}
    }
    Ok(())
}
