//! Guards: what the caller has while it holds a lock. The state behind a guard is its `Lease`.

use std::convert::Infallible;
use std::fmt;
use std::future::{Future, pending, ready};
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::Either;

use crate::api::body::{Held, InBody, OwnedBody, Work, run_while_held};
use crate::api::loss_handle::LossHandle;
use crate::api::ticket::Ticket;
use crate::engine::lease::unnoticed::UnnoticedLoss;
use crate::engine::lease::{Lease, NewLease};
use crate::engine::shutdown::Call;
use crate::policy::GuardPolicy;
use crate::runtime::clock::Moment;
use crate::telemetry;
use crate::types::error::{LockError, LossReason};
use crate::types::fencing::FencingToken;
use crate::types::key::LockKey;

/// A held lock.
///
/// The lock is yours until the [`deadline`](Self::deadline), if clocks run at normal speed and the
/// store keeps its data. A background task renews it unless the
/// [`RenewalPolicy`](crate::RenewalPolicy) says otherwise.
///
/// Before each write that must not happen after the lock is lost, check [`is_held`](Self::is_held).
/// If even that is not safe enough, send the [`fencing_token`](Self::fencing_token) with the write,
/// and let the resource reject older tokens.
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # async fn write_report() {}
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let guard = locks.lock("report").acquire().await?;
/// guard.run(write_report()).await?; // cancelled if the lock is lost
/// guard.release().await?;
/// # Ok(()) }
/// ```
///
/// # Dropping a guard
///
/// Dropping the guard releases the lock in the background, on the runtime on which it was acquired,
/// unless the [`GuardPolicy`] says otherwise. A drop never blocks and never panics. To know that
/// the lock is free, await [`release`](Self::release).
///
/// If the lock was lost and no call has told you so, the library logs a warning, or prints it in a
/// program without a tracing subscriber. That includes a loss that only the release reveals, and
/// one that a guard which you keep has ignored for up to 10 s.
///
/// A guard may move to other tasks, threads and runtimes.
///
/// # The end of the runtime
///
/// If the store works on [any runtime](crate::backend::Capabilities::any_runtime), the library's
/// background thread takes over when the runtime of a guard shuts down:
///
/// - If a guard is dropped, as when `main` returns, that thread releases its lock. The runtime's
///   shutdown waits up to 5 s for the store's response.
/// - If a guard outlives the runtime, that thread renews its lock until the guard is dropped.
///
/// On other stores the lock expires with its ttl. So call [`Locks::stop`](crate::Locks::stop) or
/// [`Locks::shutdown`](crate::Locks::shutdown) at the end of `main`.
#[must_use = "dropping the guard releases the lock: keep it, as in `let guard = ..`. \
              `let _ = ..` drops it immediately"]
#[clippy::has_significant_drop]
#[doc(alias = "lease")]
pub struct LockGuard {
    lease: Arc<Lease>,
    /// The effect of a drop; `None` once the lock was released.
    policy: Option<GuardPolicy>,
    /// Set if the guard belongs to a body or a job: see [`begin_work`](Self::begin_work).
    work: OnceLock<Work>,
}

impl LockGuard {
    /// Creates the guard for a lease that is about to be returned to the caller.
    pub(crate) fn new(lease: NewLease) -> Self {
        let lease = lease.receive();
        let policy = Some(lease.options().guard());
        Self {
            lease,
            policy,
            work: OnceLock::new(),
        }
    }

    /// Applies the policy to a [`withheld`](Self::withheld) guard, which is about to be returned to
    /// the caller.
    pub(crate) fn received(mut self) -> Self {
        self.policy = Some(self.lease.options().guard());
        self
    }

    /// Marks a guard that the caller gets later, together with others. Until then, dropping it
    /// releases the lock, whatever the policy is.
    pub(crate) fn withheld(mut self) -> Self {
        self.policy = Some(GuardPolicy::Release);
        self
    }

    /// Renews a lock that was taken some time ago, so that it lasts as long as a new one.
    pub(crate) async fn refresh(&self) -> Result<(), LockError> {
        if self.lease.has_usual_validity(&Moment::now()) {
            return Ok(());
        }
        self.lease.renew_fully().await
    }

    /// Fails if the lock is lost, or has less than the minimum validity of a new guard left.
    pub(crate) fn check_validity(&self) -> Result<(), LockError> {
        self.check()?;
        let remaining = self.lease.validity_left(&Moment::now());
        if remaining < self.lease.options().min_validity() {
            let key = self.key().clone();
            return Err(LockError::Late { key, remaining });
        }
        Ok(())
    }

    /// The key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.lease.key()
    }

    /// A number that is greater than that of every earlier grant of this key; `None` if the backend
    /// has no fencing. Renewing and extending do not change it.
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.lease.fencing().map(|range| range.first())
    }

    /// Whether the lock is still held. It compares the deadline with the clock, without I/O. The
    /// result is correct even if no background task has run since the grant, or the system was
    /// suspended. Once false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Like [`is_held`](Self::is_held), for use with `?`.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] with the reason.
    pub fn check(&self) -> Result<(), LockError> {
        self.lease.check_held().map(drop)
    }

    /// Returns how long the lock remains held without a renewal, or zero if it is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lease.remaining()
    }

    /// Returns when the lock expires without a renewal, on the monotonic clock of this process.
    ///
    /// Prefer [`remaining`](Self::remaining), which also counts time that the system was suspended.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        let now = Moment::now().reading();
        now.after(self.remaining()).instant().into_std()
    }

    /// Resolves with the reason when the lock is lost, at the latest at the deadline.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// tokio::select! {
    ///     reason = guard.lost() => println!("stopped: {reason}"),
    ///     () = work() => {}
    /// }
    /// # async fn work() {}
    /// # Ok(()) }
    /// ```
    pub async fn lost(&self) -> LossReason {
        self.lease.ended().await
    }

    /// Returns a handle with which other tasks can wait for the loss, even after this guard was
    /// dropped.
    #[must_use]
    pub fn loss(&self) -> LossHandle {
        LossHandle::new(Arc::clone(&self.lease))
    }

    /// Reports progress: see
    /// [`RenewalPolicy::while_progressing`](crate::RenewalPolicy::while_progressing).
    pub fn checkpoint(&self) {
        self.lease.checkpoint();
    }

    /// Adds `additional` to the remaining time of the entry. The result must be 10 ms to 24 h.
    /// Automatic renewal continues, and does not shorten it. Takes at most one operation timeout.
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the lock is lost.
    /// - [`LockError::Invalid`] if the remaining time would be too long.
    /// - [`LockError::Unsupported`] if the backend cannot do it.
    /// - [`LockError::NoRuntime`] outside a tokio runtime.
    /// - [`LockError::Backend`] or [`LockError::Unknown`] if the store failed, or if the call timed
    ///   out while it waited for an automatic renewal. The lock is then held as before, and you can
    ///   retry.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a request that was sent finishes in the background. The deadline
    /// is correct in either case.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// // The next step has no opportunity to renew the lock.
    /// guard.extend(std::time::Duration::from_secs(60)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn extend(&self, additional: Duration) -> Result<(), LockError> {
        self.lease.extend(additional).await
    }

    /// Sets the remaining time of the entry to `ttl`, 10 ms to 24 h, which may be shorter or longer
    /// than the current remaining time. Takes at most one operation timeout.
    ///
    /// A shorter time applies as soon as the request is sent, even without a response. Automatic
    /// renewal continues, unless that request may still arrive late: because it got no response, or
    /// because the client resends requests. The lock then expires at its deadline, and the log has
    /// a warning.
    ///
    /// # Errors
    ///
    /// As for [`extend`](Self::extend), but a shorter time applies even if the store failed.
    ///
    /// # Cancel safety
    ///
    /// As for [`extend`](Self::extend).
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// // If this process dies now, the lock is free after 5 s.
    /// guard.renew_for(std::time::Duration::from_secs(5)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn renew_for(&self, ttl: Duration) -> Result<(), LockError> {
        self.lease.renew_for(ttl).await
    }

    /// Releases the lock and waits for the store's response. Takes at most one operation timeout.
    ///
    /// If another task of this process waits, it gets the lock directly, within the limits of
    /// [`LocalHandoff`](crate::LocalHandoff), without a request to the store. The call then yields
    /// once, so that the other task runs first. If the lock
    /// [lingers](crate::LocalHandoff::with_linger), the call also returns before any request is
    /// sent.
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the lock was lost before this call, so another holder may have
    ///   worked at the same time. That includes a loss that only the store's response reveals, and
    ///   an earlier [shutdown](crate::Locks::shutdown). A lock that expires during a slow release
    ///   is not lost, and neither is one that the store still holds after its deadline.
    /// - [`LockError::Backend`] or [`LockError::Unknown`] if the store failed. That does not undo
    ///   the work. The release is retried in the background until the entry has expired.
    /// - [`LockError::NoRuntime`] outside a tokio runtime. The lock is then released in the
    ///   background, as by a drop.
    ///
    /// # Losses that go unnoticed
    ///
    /// If the lock is lost after its last renewal, only the release can reveal that. The closure
    /// calls, jobs and elections rely on it too. It does not report the loss in these cases:
    ///
    /// - The release fails, or its response arrives after the deadline.
    /// - The release may have been sent twice, so that a missing entry does not prove a loss.
    /// - The lock is handed off to another task of the process, without a request to the store.
    /// - On MySQL and MongoDB, the release is batched with other writes, and the response does not
    ///   say which of them were applied. The client reads the record to find out, but others may
    ///   have overwritten it by then. It then logs `cannot confirm the release`, once as a warning
    ///   and later at level `info`. Contention alone can cause that message.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the release continues in the background.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// match guard.release().await {
    ///     Err(error) if error.is_lost() => return Err(error),
    ///     Err(error) => println!("the work is done, but the lock may stay busy: {error}"),
    ///     Ok(()) => {}
    /// }
    /// # Ok(()) }
    /// ```
    pub fn release(mut self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        // Applies even if the future is dropped before its first poll.
        self.policy = Some(GuardPolicy::Release);
        let work_end = self.lease.work_end();
        async move {
            let released = self.lease.release(work_end).await;
            self.policy.take();
            released
        }
    }

    /// Stops renewing, and keeps the lock until its ttl expires, regardless of the [`GuardPolicy`].
    /// No caller gets the lock earlier, not even a waiter of this process. Calling it directly
    /// after `try_acquire` gives a simple rate limit. However, no guard protects the work that
    /// follows, so it can overlap with the next holder's work.
    ///
    /// The ttl counts from the last renewal. For work that runs once per period, use
    /// [`keep_for`](Self::keep_for), which counts from the grant.
    ///
    /// If a renewal got no response, the entry may last longer than this guard. The entry is then
    /// shortened in the background, if the backend supports that.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn write_report() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let guard = locks.lock("report").try_acquire().await?;
    /// guard.run(write_report()).await?;
    /// guard.leave_to_expire(); // the next report has to wait until the ttl ends
    /// # Ok(()) }
    /// ```
    pub fn leave_to_expire(mut self) {
        self.policy = Some(GuardPolicy::LeaveToExpire);
    }

    /// Stops renewing, and keeps the lock until `period` after it was granted, so that work runs
    /// once per period on all machines. The period may be longer than a ttl: a week or a month. If
    /// the period has already passed, the lock is released.
    ///
    /// While the work runs, the lock is renewed with its own, short ttl. If the process dies,
    /// others can do the work after one ttl.
    ///
    /// Takes one round trip. If the store fails, the call retries until the lock would have
    /// expired.
    ///
    /// # Errors
    ///
    /// After [`LockError::Unknown`] and [`LockError::NoRuntime`], the lock may still be kept for
    /// the period. After any other error, it expires with its ttl or is already lost:
    ///
    /// - [`LockError::Lost`] if the lock is lost.
    /// - [`LockError::Unsupported`] if the backend cannot do it
    ///   ([`Capabilities::any_ttl`](crate::backend::Capabilities::any_ttl)).
    /// - [`LockError::NoRuntime`] outside a tokio runtime. The call then continues in the
    ///   background.
    /// - [`LockError::Backend`] or [`LockError::Unknown`] if the store failed.
    /// - [`LockError::Unknown`] if an earlier request to shorten the lock may still arrive, or if
    ///   the period ended before the store responded. In the latter case, a lost lock cannot be
    ///   told apart from one that expired at the end of the period.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, even before its first poll, the call continues in the background.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{LockError, Locks};
    /// # async fn send_newsletter() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
    ///
    /// match locks.lock("newsletter").try_acquire().await {
    ///     Ok(guard) => {
    ///         guard.run(send_newsletter()).await?;
    ///         guard.keep_for(WEEK).await
    ///     }
    ///     Err(error) if error.is_busy() => Ok(()),
    ///     Err(error) => Err(error),
    /// }
    /// # }
    /// ```
    pub fn keep_for(
        mut self,
        period: Duration,
    ) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        self.policy = None;
        self.lease.keep_for(period)
    }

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
            let never = pin!(pending::<Infallible>());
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

    /// Takes the count of [`begin_work`](Self::begin_work), for a step that outlasts the guard.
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

    /// Turns the lock into a ticket, with which another process can
    /// [`resume`](crate::Locks::resume) it. The lock is then not renewed: it expires with its ttl
    /// unless it is resumed first. Takes at most one operation timeout, to wait for a renewal in
    /// flight.
    ///
    /// # Errors
    ///
    /// Returns the guard together with the error. In a function that returns a `LockError`, `?`
    /// drops that guard.
    ///
    /// - [`LockError::Lost`] if the lock is lost.
    /// - [`LockError::Unsupported`] if the backend cannot do it, or after
    ///   `EtcdBackend::write_condition` for this guard.
    /// - [`LockError::Backend`] or [`LockError::Unknown`] while the outcome of an earlier request
    ///   is unknown, such as a slow renewal. You can retry.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the guard is dropped.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// let ticket = guard.into_ticket().await?;
    /// let sent = ticket.expose();
    ///
    /// // In another process:
    /// let ticket = sent.parse()?;
    /// let guard = locks.resume(&ticket).await?;
    /// # drop(guard);
    /// # Ok(()) }
    /// ```
    #[allow(clippy::result_large_err, reason = "the error contains the guard")]
    pub async fn into_ticket(self) -> Result<Ticket, (Self, LockError)> {
        match Self::hand_over(&self.lease).await {
            Ok(ticket) => Ok(ticket),
            Err(error) => Err((self, error)),
        }
    }

    pub(crate) async fn hand_over(lease: &Arc<Lease>) -> Result<Ticket, LockError> {
        if !lease.store().capabilities.hand_over {
            return Err(LockError::Unsupported {
                key: lease.key().clone(),
                what: "moving a lock to another process".to_owned(),
            });
        }
        let remaining = lease.detach().await?;
        Ok(Ticket::new(
            lease.key().clone(),
            lease.owner().clone(),
            remaining,
        ))
    }

    /// Returns the lease, for futures that must not borrow the guard.
    pub(crate) fn lease(&self) -> Arc<Lease> {
        Arc::clone(&self.lease)
    }
}

/// For `?` on [`LockGuard::into_ticket`]. Drops the guard.
impl From<(LockGuard, Self)> for LockError {
    fn from((_guard, error): (LockGuard, Self)) -> Self {
        error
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

impl Drop for LockGuard {
    fn drop(&mut self) {
        match self.policy {
            Some(GuardPolicy::Release) => self.lease.release_in_background(),
            Some(GuardPolicy::LeaveToExpire) => self.lease.leave_to_expire(),
            None => {}
        }
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("key", self.key())
            .field("fencing", &self.fencing_token())
            .field("remaining", &self.lease.peek_remaining())
            .finish_non_exhaustive()
    }
}
