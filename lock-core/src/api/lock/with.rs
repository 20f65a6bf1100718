//! Running code under a lock: a [`DistributedLock`], or any `dyn Lock`.

use std::ops::AsyncFnOnce;
use std::pin::pin;

use super::{DistributedLock, Lock};
use crate::api::guard::LockGuard;
use crate::types::error::LockError;

/// Runs `$body` under `$guard`, gives up the lock, and evaluates to the body's output. Returns from
/// the calling function if the lock is lost.
///
/// This is a macro because another `async fn` would store the closure a second time, and would make
/// the types of nested calls deeper.
macro_rules! run_body {
    ($guard:ident, $body:ident, $has_failed:expr) => {{
        let output = $guard.run_until_lost(pin!($body(&$guard))).await?;
        let failed = $has_failed(&output);
        $guard.finish(failed, None).await?;
        output
    }};
}

/// The body of `run` counts as successful whatever it returns.
fn never_fails<T>(_output: &T) -> bool {
    false
}

impl DistributedLock {
    /// Acquires the lock, runs `body` with its guard, and then releases the lock or leaves it to
    /// expire, as the [`GuardPolicy`](crate::GuardPolicy) says. If the lock is lost, the body is
    /// dropped at its current await point. The deadline is checked before each poll of the body.
    ///
    /// The body is an async closure: write `async |guard| ..`, not `|guard| async ..`. It returns a
    /// `Result`: if it cannot fail, use [`run`](Self::run). If the compiler cannot infer the error
    /// type, end the body with `Ok::<_, LockError>(())`.
    ///
    /// The error type must implement `From<LockError>`. If it belongs to another crate, as
    /// `sqlx::Error` does, use [`run`](Self::run) too: it returns the body's `Result` inside its
    /// own.
    ///
    /// # Errors
    ///
    /// - The errors of [`acquire`](Self::acquire), and those of the body.
    /// - [`LockError::Lost`] if the lock was lost before the body was done, even if the body
    ///   returned `Ok`.
    ///
    /// A failed release is not an error: it is retried in the background, and the call returns the
    /// body's result.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or the body panics, the body is dropped and the lock is released in
    /// the background.
    ///
    /// ```
    /// # use lock_core::Locks;
    /// # async fn write_report() -> std::io::Result<()> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), Box<dyn std::error::Error>> {
    /// // The errors of the lock and of the body have one type.
    /// locks.lock("report").with(async |_guard| {
    ///     write_report().await?;
    ///     Ok(())
    /// }).await
    /// # }
    /// ```
    pub async fn with<T, E, F>(&self, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
    {
        let guard = LockGuard::new(self.acquirer()?.acquire().await?);
        run_body!(guard, body, Result::is_err)
    }

    /// Like [`with`](Self::with), but makes one attempt to take the lock, and does not wait.
    ///
    /// # Errors
    ///
    /// The errors of [`try_acquire`](Self::try_acquire), and otherwise those of
    /// [`with`](Self::with).
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with).
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn import() -> Result<u64, LockError> { Ok(7) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("import").try_with(async |_guard| import().await).await {
    ///     Ok(rows) => println!("{rows} rows"),
    ///     Err(LockError::Busy { holder, .. }) => println!("{holder} imports already"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_with<T, E, F>(&self, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
    {
        let guard = LockGuard::new(self.acquirer()?.try_acquire().await?);
        run_body!(guard, body, Result::is_err)
    }

    /// Like [`with`](Self::with), for a body that returns any value. The body counts as successful
    /// whatever it returns.
    ///
    /// # Errors
    ///
    /// The errors of [`acquire`](Self::acquire), and [`LockError::Lost`] if the lock was lost
    /// before the body was done.
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with).
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let sum = locks.lock("sum").run(async |_guard| 1 + 1).await?;
    /// assert_eq!(sum, 2);
    /// # Ok(()) }
    /// ```
    pub async fn run<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: AsyncFnOnce(&LockGuard) -> T,
    {
        let guard = LockGuard::new(self.acquirer()?.acquire().await?);
        Ok(run_body!(guard, body, never_fails))
    }

    /// Like [`run`](Self::run), but makes one attempt to take the lock, and does not wait.
    ///
    /// # Errors
    ///
    /// The errors of [`try_acquire`](Self::try_acquire), and [`LockError::Lost`] as for `run`.
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with).
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("cleanup").try_run(async |_guard| println!("cleaning up")).await {
    ///     Err(error) if error.is_busy() => Ok(()), // another process does it
    ///     result => result,
    /// }
    /// # }
    /// ```
    pub async fn try_run<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: AsyncFnOnce(&LockGuard) -> T,
    {
        let guard = LockGuard::new(self.acquirer()?.try_acquire().await?);
        Ok(run_body!(guard, body, never_fails))
    }
}

impl dyn Lock + '_ {
    /// Calls [`acquire`](Lock::acquire), runs `body` with the guard, and releases the lock:
    /// see [`DistributedLock::run`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::run`].
    ///
    /// # Cancel safety
    ///
    /// See [`DistributedLock::with`].
    ///
    /// ```
    /// # use lock_core::{Lock, LockError};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let lock: &dyn Lock = &locks.lock("sum");
    /// let sum = lock.run(async |_guard| 1 + 1).await?;
    /// # Ok(()) }
    /// ```
    pub async fn run<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: AsyncFnOnce(&LockGuard) -> T,
    {
        let guard = self.acquire().await?;
        Ok(run_body!(guard, body, never_fails))
    }

    /// Calls [`try_acquire`](Lock::try_acquire), runs `body` with the guard, and releases the lock:
    /// see [`DistributedLock::try_run`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::try_run`].
    ///
    /// # Cancel safety
    ///
    /// See [`DistributedLock::with`].
    ///
    /// ```
    /// # use lock_core::{Lock, LockError};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let lock: &dyn Lock = &locks.lock("sum");
    /// let sum = lock.try_run(async |_guard| 1 + 1).await?;
    /// # Ok(()) }
    /// ```
    pub async fn try_run<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: AsyncFnOnce(&LockGuard) -> T,
    {
        let guard = self.try_acquire().await?;
        Ok(run_body!(guard, body, never_fails))
    }

    /// Calls [`acquire`](Lock::acquire), runs `body` with the guard, and releases the lock:
    /// see [`DistributedLock::with`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::with`].
    ///
    /// # Cancel safety
    ///
    /// See [`DistributedLock::with`].
    ///
    /// ```
    /// # use lock_core::{Lock, LockError};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let lock: &dyn Lock = &locks.lock("sum");
    /// let sum = lock.with(async |_guard| Ok::<_, LockError>(1 + 1)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn with<T, E, F>(&self, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
    {
        let guard = self.acquire().await?;
        run_body!(guard, body, Result::is_err)
    }

    /// Calls [`try_acquire`](Lock::try_acquire), runs `body` with the guard, and releases the lock:
    /// see [`DistributedLock::try_with`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::try_with`].
    ///
    /// # Cancel safety
    ///
    /// See [`DistributedLock::with`].
    ///
    /// ```
    /// # use lock_core::{Lock, LockError};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let lock: &dyn Lock = &locks.lock("sum");
    /// let sum = lock.try_with(async |_guard| Ok::<_, LockError>(1 + 1)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn try_with<T, E, F>(&self, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
    {
        let guard = self.try_acquire().await?;
        run_body!(guard, body, Result::is_err)
    }
}
