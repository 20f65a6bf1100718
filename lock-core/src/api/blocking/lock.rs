//! A blocking lock. The async [`DistributedLock`](crate::DistributedLock) documents its calls.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Inner;
use super::guard::LockGuard;
use crate::api::body::InBody;
use crate::policy::{
    GuardPolicy, LocalHandoff, LockOptions, RenewalPolicy, RetryPolicy, option_setters,
};
use crate::types::error::LockError;
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// One blocking lock. Created by [`Locks::lock`](super::Locks::lock), and cheap to clone.
#[derive(Clone)]
pub struct DistributedLock {
    lock: crate::DistributedLock,
    inner: Arc<Inner>,
}

impl DistributedLock {
    pub(super) fn new(inner: &Arc<Inner>, lock: crate::DistributedLock) -> Self {
        Self {
            lock,
            inner: Arc::clone(inner),
        }
    }

    option_setters!();

    fn map_options(mut self, change: impl FnOnce(LockOptions) -> LockOptions) -> Self {
        self.lock = self.lock.map_options(change);
        self
    }

    /// Acquires the lock as a reader: see [`crate::DistributedLock::shared`].
    #[must_use]
    pub fn shared(mut self) -> Self {
        self.lock = self.lock.shared();
        self
    }

    /// Acquires one permit of a semaphore: see [`crate::DistributedLock::permits`].
    #[must_use]
    pub fn permits(mut self, holders: u32) -> Self {
        self.lock = self.lock.permits(holders);
        self
    }

    /// The key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.lock.key()
    }

    /// Tries once to acquire the lock. Takes at most two operation timeouts.
    ///
    /// # Errors
    ///
    /// See [`crate::DistributedLock::try_acquire`].
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// match locks.lock("import").try_acquire() {
    ///     Ok(_guard) => println!("importing"),
    ///     Err(error) if error.is_busy() => println!("another import is running"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_acquire(&self) -> Result<LockGuard, LockError> {
        let lock = self.lock.clone();
        let guard = self
            .inner
            .driver
            .wait(async move { lock.try_acquire().await })??;
        Ok(LockGuard::new(&self.inner, guard))
    }

    /// Acquires the lock. Waits and retries according to the [`RetryPolicy`]. Takes at most the
    /// wait time plus two operation timeouts.
    ///
    /// # Errors
    ///
    /// See [`crate::DistributedLock::acquire`].
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// let guard = locks.lock("import").acquire()?;
    /// println!("importing");
    /// guard.release()?;
    /// # Ok(()) }
    /// ```
    pub fn acquire(&self) -> Result<LockGuard, LockError> {
        let lock = self.lock.clone();
        let guard = self
            .inner
            .driver
            .wait(async move { lock.acquire().await })??;
        Ok(LockGuard::new(&self.inner, guard))
    }

    /// Returns the holder of the lock; `None` if it is free. Takes at most one operation timeout.
    ///
    /// # Errors
    ///
    /// See [`crate::DistributedLock::status`].
    pub fn status(&self) -> Result<Option<Holder>, LockError> {
        let lock = self.lock.clone();
        self.inner.driver.wait(async move { lock.status().await })?
    }

    /// Acquires the lock, runs `body` with its guard on this thread, and then releases the lock or
    /// leaves it to expire, as the [`GuardPolicy`] says. A lost lock does not stop a thread, so a
    /// long-running body should call [`LockGuard::check`] periodically.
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
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// locks.lock("import").with(|guard| {
    ///     for part in 0..100 {
    ///         guard.check()?;
    ///         println!("importing part {part}");
    ///     }
    ///     Ok(())
    /// })
    /// # }
    /// ```
    pub fn with<T, E, F>(&self, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: FnOnce(&LockGuard) -> Result<T, E>,
    {
        call_with(self.acquire()?, body)
    }

    /// Like [`with`](Self::with), but makes one attempt to take the lock, and does not wait.
    ///
    /// # Errors
    ///
    /// The errors of [`try_acquire`](Self::try_acquire), and otherwise those of
    /// [`with`](Self::with).
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// match locks.lock("import").try_with(|guard| guard.check()) {
    ///     Err(error) if error.is_busy() => println!("another import is running"),
    ///     result => result?,
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_with<T, E, F>(&self, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: FnOnce(&LockGuard) -> Result<T, E>,
    {
        call_with(self.try_acquire()?, body)
    }

    /// Like [`with`](Self::with), for a body that returns any value.
    ///
    /// # Errors
    ///
    /// The errors of [`acquire`](Self::acquire), and [`LockError::Lost`] if the lock was lost
    /// before the body was done.
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// let sum = locks.lock("sum").run(|_guard| 1 + 1)?;
    /// # Ok(()) }
    /// ```
    pub fn run<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: FnOnce(&LockGuard) -> T,
    {
        self.with(|guard| Ok(body(guard)))
    }

    /// Like [`run`](Self::run), but makes one attempt to take the lock, and does not wait.
    ///
    /// # Errors
    ///
    /// The errors of [`try_acquire`](Self::try_acquire), and [`LockError::Lost`] as for `run`.
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// match locks.lock("cleanup").try_run(|_guard| println!("cleaning up")) {
    ///     Err(error) if error.is_busy() => println!("another process cleans up"),
    ///     result => result?,
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_run<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: FnOnce(&LockGuard) -> T,
    {
        self.try_with(|guard| Ok(body(guard)))
    }
}

fn call_with<T, E: From<LockError>>(
    guard: LockGuard,
    body: impl FnOnce(&LockGuard) -> Result<T, E>,
) -> Result<T, E> {
    guard.begin_work()?;
    let in_body = InBody::enter();
    let result = body(&guard);
    drop(in_body);
    guard.finish(result.is_err())?;
    result
}

impl fmt::Debug for DistributedLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lock.fmt(f)
    }
}
