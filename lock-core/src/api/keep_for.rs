//! Locks that stay busy for a period after their work has succeeded.

use std::time::Duration;

use crate::api::calls::{example, never_fails, run_body};
use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::api::lock_set::{LockSet, LockSetGuard};
use crate::backend::UNLIMITED;
use crate::policy::{
    GuardPolicy, LocalHandoff, LockOptions, RenewalPolicy, RetryPolicy, option_setters,
};
use crate::types::error::LockError;

/// A lock or a set of locks that stays busy for a period after successful work, so that the work
/// runs at most once per period on all machines. Created by [`DistributedLock::keep_for`] and
/// [`LockSet::keep_for`], and cheap to clone.
///
/// The period counts from the grant. If the body returns an error, the lock is released. If the
/// store fails after the work, the call returns the body's result, logs a warning, and the lock
/// expires with its ttl.
///
/// This type returns no guard, because it must see whether the work succeeds. With a guard, call
/// [`LockGuard::keep_for`] after the work.
///
/// # Errors
///
/// Each call fails before it sends a request:
///
/// - With [`LockError::Invalid`] for a [`shared`](DistributedLock::shared) lock, which would not
///   keep other readers out. To let work run several times per period, use
///   [`permits`](DistributedLock::permits).
/// - With [`LockError::Unsupported`] if the store cannot keep a lock for an arbitrary duration.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use lock_core::{LockError, Locks};
/// # async fn send_newsletter() -> Result<(), LockError> { Ok(()) }
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
///
/// let weekly = locks.lock("newsletter").keep_for(WEEK);
/// match weekly.try_with(async |_guard| send_newsletter().await).await {
///     Err(error) if error.is_busy() => Ok(()),
///     result => result,
/// }
/// # }
/// ```
///
/// `run` does not accept a body that can fail, because its error would use up the period:
///
/// ```compile_fail,E0308
/// # async fn example(weekly: lock_core::KeepFor) {
/// let result = weekly.run(async |_guard| { Err::<(), &str>("disk full") }).await;
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct KeepFor<L = DistributedLock> {
    lock: L,
    period: Duration,
}

impl DistributedLock {
    /// Keeps the lock after successful work, until `period` after it was granted: see [`KeepFor`].
    /// For a job that runs once for each day or hour of the calendar, use `once_per` (feature
    /// `calendar`).
    #[must_use]
    pub const fn keep_for(self, period: Duration) -> KeepFor {
        KeepFor { lock: self, period }
    }

    /// Fails if keeping this lock would not keep its work from running again.
    pub(crate) fn check_keepable(&self) -> Result<(), LockError> {
        if self.at_most == UNLIMITED {
            let advice = "a kept lock without a limit of holders does not keep its other callers \
                          out; use an exclusive lock, or fewer than u32::MAX permits";
            return Err(LockError::invalid("keep_for", advice));
        }
        self.store().check_any_ttl(&self.key, "keep_for")
    }
}

impl LockSet {
    /// Keeps all locks after successful work: see [`KeepFor`].
    #[must_use]
    pub const fn keep_for(self, period: Duration) -> KeepFor<Self> {
        KeepFor { lock: self, period }
    }

    pub(crate) fn check_keepable(&self) -> Result<(), LockError> {
        let mut locks = self.locks.iter();
        locks.try_for_each(DistributedLock::check_keepable)
    }
}

/// Generates the methods of `KeepFor<$Lock>`. In the examples, `$set_up` creates that `lock`.
macro_rules! keep_for_methods {
    ($Lock:ty, $Guard:ty, $set_up:literal) => {
        impl KeepFor<$Lock> {
            option_setters!();

            fn map_options(mut self, change: impl FnOnce(LockOptions) -> LockOptions) -> Self {
                self.lock = self.lock.map_options(change);
                self
            }

            /// Like [`DistributedLock::with`], but keeps the lock if `body` returns `Ok`.
            ///
            /// # Errors
            ///
            /// Those of [`DistributedLock::with`], and [those of the period](KeepFor#errors).
            ///
            /// # Cancel safety
            ///
            /// If the future is dropped before the body has finished, or the body panics, the lock
            /// is released in the background. After that, it is kept.
            ///
            #[doc = example!(
                        $set_up,
                        "let limited = lock.keep_for(std::time::Duration::from_secs(60));\n",
                        "# async fn refresh() -> Result<(), LockError> { Ok(()) }\n",
                        "limited.with(async |_guard| refresh().await).await?;"
                    )]
            pub async fn with<T, E, F>(&self, body: F) -> Result<T, E>
            where
                E: From<LockError>,
                F: AsyncFnOnce(&$Guard) -> Result<T, E>,
            {
                self.lock.check_keepable()?;
                let guard = self.lock.acquire().await?;
                run_body!(guard, body, Result::is_err, Some(self.period))
            }

            /// Like [`DistributedLock::try_with`], but keeps the lock if `body` returns `Ok`.
            ///
            /// # Errors
            ///
            /// Those of [`DistributedLock::try_with`], and [those of the period](KeepFor#errors).
            ///
            /// # Cancel safety
            ///
            /// As for [`with`](Self::with).
            ///
            #[doc = example!(
                        $set_up,
                        "let limited = lock.keep_for(std::time::Duration::from_secs(60));\n",
                        "# async fn refresh() -> Result<(), LockError> { Ok(()) }\n",
                        "limited.try_with(async |_guard| refresh().await).await?;"
                    )]
            pub async fn try_with<T, E, F>(&self, body: F) -> Result<T, E>
            where
                E: From<LockError>,
                F: AsyncFnOnce(&$Guard) -> Result<T, E>,
            {
                self.lock.check_keepable()?;
                let guard = self.lock.try_acquire().await?;
                run_body!(guard, body, Result::is_err, Some(self.period))
            }

            /// Like [`DistributedLock::run`], for a body that cannot fail, and keeps the lock.
            ///
            /// # Errors
            ///
            /// Those of [`DistributedLock::run`], and [those of the period](KeepFor#errors).
            ///
            /// # Cancel safety
            ///
            /// As for [`with`](Self::with).
            ///
            #[doc = example!(
                        $set_up,
                        "let limited = lock.keep_for(std::time::Duration::from_secs(60));\n",
                        "limited.run(async |_guard| println!(\"refreshing\")).await?;"
                    )]
            pub async fn run<F>(&self, body: F) -> Result<(), LockError>
            where
                F: AsyncFnOnce(&$Guard),
            {
                self.lock.check_keepable()?;
                let guard = self.lock.acquire().await?;
                run_body!(guard, body, never_fails, Some(self.period));
                Ok(())
            }

            /// Like [`DistributedLock::try_run`], for a body that cannot fail, and keeps the lock.
            ///
            /// # Errors
            ///
            /// Those of [`DistributedLock::try_run`], and [those of the period](KeepFor#errors).
            ///
            /// # Cancel safety
            ///
            /// As for [`with`](Self::with).
            ///
            #[doc = example!(
                        $set_up,
                        "let limited = lock.keep_for(std::time::Duration::from_secs(60));\n",
                        "limited.try_run(async |_guard| println!(\"refreshing\")).await?;"
                    )]
            pub async fn try_run<F>(&self, body: F) -> Result<(), LockError>
            where
                F: AsyncFnOnce(&$Guard),
            {
                self.lock.check_keepable()?;
                let guard = self.lock.try_acquire().await?;
                run_body!(guard, body, never_fails, Some(self.period));
                Ok(())
            }
        }
    };
}

keep_for_methods!(DistributedLock, LockGuard, "let lock = locks.lock(name);");
keep_for_methods!(LockSet, LockSetGuard, "let lock = locks.all([name]);");
