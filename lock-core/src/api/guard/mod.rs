//! Guards: what the caller has while it holds a lock. The state behind a guard is its `Lease`.

mod hand_over;
mod work;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub(crate) use self::work::after_work;
use crate::api::body::Work;
use crate::api::loss_handle::LossHandle;
use crate::engine::lease::{Lease, NewLease};
use crate::policy::GuardPolicy;
use crate::runtime::clock::Moment;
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

    /// Returns the lease, for futures that must not borrow the guard.
    pub(crate) fn lease(&self) -> Arc<Lease> {
        Arc::clone(&self.lease)
    }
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
