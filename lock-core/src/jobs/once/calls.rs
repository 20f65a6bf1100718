//! The methods that run a job for a single period.

use std::ops::AsyncFnOnce;
use std::pin::pin;

use super::OncePer;
use crate::jobs::run::guard::PeriodGuard;
use crate::runtime::boxed::boxed;
use crate::types::error::LockError;

impl OncePer {
    /// Runs `body` under the lock, or returns `None` if the period is done. If the body returns
    /// `Ok`, the period is done. If the lock is lost, the body is dropped.
    ///
    /// The call ignores the [offset](Self::with_offset) and the other start times.
    ///
    /// If the store fails after the body has finished, the call still returns the body's result,
    /// and logs a warning that the job may run again.
    ///
    /// # Errors
    ///
    /// The errors of [`acquire`](Self::acquire), those of the body, and [`LockError::Lost`] if the
    /// lock was lost before the body was done. If only the release reveals the loss, the period is
    /// done anyway. [`LockError::Stopped`] replaces the `Ok` of a body that has seen the
    /// [stop signal](PeriodGuard::stopped).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or the body panics, the lock is released in the background. If the
    /// body has already succeeded, the success is still recorded.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("backup").once_per(Per::Day);
    /// if nightly.with(async |guard| backup(guard.period().name()).await).await?.is_none() {
    ///     println!("today's backup was done before");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn with<T, E, F>(&self, body: F) -> Result<Option<T>, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.acquire().await?, body).await?.transpose()
    }

    /// Like [`with`](Self::with), but makes a single attempt to acquire the lock.
    ///
    /// # Errors
    ///
    /// The errors of `with` and of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As for `with`.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("backup").once_per(Per::Day);
    /// match nightly.try_with(async |guard| backup(guard.period().name()).await).await {
    ///     Ok(_) => println!("today's backup is done"),
    ///     Err(LockError::Busy { holder, .. }) => println!("{holder} runs the backup"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_with<T, E, F>(&self, body: F) -> Result<Option<T>, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.try_acquire().await?, body).await?.transpose()
    }

    /// Like [`with`](Self::with), for an error type without `From<LockError>`. The body's result is
    /// nested in the call's result. Only `Ok` marks the period as done.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn report() -> Result<u64, std::fmt::Error> { Ok(7) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("report").once_per(Per::Minutes15).run(async |_| report().await).await? {
    ///     Some(Ok(rows)) => println!("{rows} rows"),
    ///     Some(Err(error)) => eprintln!("the report has failed, and may run again: {error}"),
    ///     None => println!("done before"),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of `with`, except those of the body.
    ///
    /// # Cancel safety
    ///
    /// As for `with`.
    pub async fn run<T, E, F>(&self, body: F) -> Result<Option<Result<T, E>>, LockError>
    where
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.acquire().await?, body).await
    }

    /// Like [`run`](Self::run), but makes a single attempt to acquire the lock.
    ///
    /// # Errors
    ///
    /// The errors of `run` and of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with).
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn export() -> std::io::Result<u64> { Ok(7) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("export").once_per(Per::Day);
    /// match nightly.try_run(async |_guard| export().await).await? {
    ///     Some(Ok(rows)) => println!("exported {rows} rows"),
    ///     Some(Err(error)) => println!("the export has failed: {error}"),
    ///     None => println!("today's export was done before"),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_run<T, E, F>(&self, body: F) -> Result<Option<Result<T, E>>, LockError>
    where
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.try_acquire().await?, body).await
    }

    /// Acquires the lock, or returns `None` if the period is done. Apart from waiting for the lock,
    /// this takes four round trips, or one if the period is done.
    ///
    /// # Errors
    ///
    /// - The errors of [`DistributedLock::acquire`](crate::DistributedLock::acquire). A busy lock
    ///   means that the period is not done.
    /// - [`LockError::Invalid`] for a shared lock, for a store with `without_stamps`, for an
    ///   unknown time zone, and if the period ended more than half a period ago. It is also
    ///   returned beyond the limit for [catching up](crate::Period::at).
    /// - [`LockError::Unsupported`] if the store cannot keep a lock for an arbitrary duration.
    /// - [`LockError::Lost`] if the lock was lost before the job could start.
    /// - [`LockError::TooManyStarts`] at the limit of [`with_max_starts`](Self::with_max_starts).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released in the background. With
    /// [`any_result`](Self::any_result), the period may already be marked as done.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("backup").once_per(Per::Day);
    /// if let Some(guard) = nightly.acquire().await? {
    ///     guard.run(backup(guard.period().name())).await??;
    ///     guard.done().await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn acquire(&self) -> Result<Option<PeriodGuard>, LockError> {
        boxed(self.take(true)).await
    }

    /// Like [`acquire`](Self::acquire), but makes a single attempt to acquire the lock.
    ///
    /// # Errors
    ///
    /// The errors of `acquire` and of
    /// [`DistributedLock::try_acquire`](crate::DistributedLock::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As for `acquire`.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn write_report() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("report").once_per(Per::Day).try_acquire().await {
    ///     Ok(Some(guard)) => {
    ///         guard.run(write_report()).await?;
    ///         guard.done().await?;
    ///     }
    ///     Ok(None) | Err(LockError::Busy { .. }) => {} // done, or running elsewhere
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_acquire(&self) -> Result<Option<PeriodGuard>, LockError> {
        boxed(self.take(false)).await
    }
}

async fn run<T, E, F>(
    guard: Option<PeriodGuard>,
    body: F,
) -> Result<Option<Result<T, E>>, LockError>
where
    F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
{
    let Some(guard) = guard else {
        return Ok(None);
    };
    let result = guard.run_body(pin!(body(&guard))).await;
    boxed(guard.finish(!matches!(result, Ok(Ok(_))))).await?;
    result.map(Some)
}
