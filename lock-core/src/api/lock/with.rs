//! Running code under a lock: a [`DistributedLock`], or any [`Lock`].

use super::{DistributedLock, Lock};
use crate::api::calls::{closure_calls, never_fails, run_body};
use crate::api::guard::LockGuard;
use crate::types::error::LockError;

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
    /// An error of the body can look like one of this lock, such as the `Busy` of an inner lock. To
    /// know whether the body has started, use [`run`](Self::run), which keeps the two apart.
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
        run_body!(guard, body, Result::is_err, None)
    }

    /// Like [`with`](Self::with), but makes one attempt to take the lock, and does not wait.
    ///
    /// # Errors
    ///
    /// The errors of [`try_acquire`](Self::try_acquire), and otherwise those of
    /// [`with`](Self::with). A `Busy` can also come from a lock inside the body. So to skip work
    /// that another process is doing, use [`try_run`](Self::try_run).
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with).
    ///
    /// ```
    /// # use lock_core::Locks;
    /// # async fn import() -> std::io::Result<u64> { Ok(7) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> std::io::Result<()> {
    /// let rows = locks.lock("import").try_with(async |_guard| import().await).await?;
    /// # Ok(()) }
    /// ```
    pub async fn try_with<T, E, F>(&self, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
    {
        let guard = LockGuard::new(self.acquirer()?.try_acquire().await?);
        run_body!(guard, body, Result::is_err, None)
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
        Ok(run_body!(guard, body, never_fails, None))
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
    /// # async fn import() -> Result<u64, LockError> { Ok(7) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("import").try_run(async |_guard| import().await).await {
    ///     Ok(Ok(rows)) => println!("{rows} rows"),
    ///     Ok(Err(error)) => println!("the import has started, and failed: {error}"),
    ///     Err(LockError::Busy { holder, .. }) => println!("{holder} imports already"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_run<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: AsyncFnOnce(&LockGuard) -> T,
    {
        let guard = LockGuard::new(self.acquirer()?.try_acquire().await?);
        Ok(run_body!(guard, body, never_fails, None))
    }
}

// A generic method cannot be part of a trait object, so it is defined on the object's type.
impl dyn Lock + '_ {
    closure_calls! {
        pub fn(&self) -> LockGuard { self }
        example(lock, "let lock: &dyn Lock = &locks.lock(name);")
    }
}

/// Adds the closure calls to every [`Lock`]. Import it for a generic type, a mock or a lock of your
/// own. A `dyn Lock` and a [`DistributedLock`] need no import.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{Lock, LockError, LockExt};
///
/// async fn charge(lock: impl Lock) -> Result<(), LockError> {
///     lock.run(async |_guard| println!("charging the card")).await
/// }
/// # #[fixtures::example(memory)]
/// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
/// # charge(locks.lock("k")).await }
/// ```
///
/// Use `Lock` as the bound. With this trait as the bound, the compiler cannot prove that the
/// futures are `Send`.
#[expect(async_fn_in_trait, reason = "callers see the one implementation")]
pub trait LockExt: Lock {
    closure_calls! {
        fn(&self) -> LockGuard { self }
        example(lock, "let lock = LockProviderExt::lock(&locks, name);")
    }
}

impl<L: Lock + ?Sized> LockExt for L {}
