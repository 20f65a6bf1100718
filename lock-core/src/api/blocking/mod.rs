//! Blocking locks, for command-line tools and for code in `spawn_blocking`. A background thread
//! renews them while the caller computes.
//!
//! ```
//! # extern crate lock_core as fencelock;
//! use fencelock::{LockError, blocking};
//!
//! fn nightly(locks: &blocking::Locks) -> Result<u64, LockError> {
//!     let guard = locks.lock("nightly").acquire()?;
//!     let mut rows = 0;
//!     for part in 0..100 {
//!         guard.check()?; // A lost lock cannot stop a thread, so check periodically.
//!         rows += part;
//!     }
//!     guard.release()?;
//!     Ok(rows)
//! }
//! # let locks = blocking::Locks::new(fixtures::examples::locks_in_memory()).unwrap();
//! # nightly(&locks).unwrap();
//! ```
//!
//! All locks are released when `main` returns. `std::process::exit` drops nothing, so release the
//! locks before you call it. If they may [linger](crate::LocalHandoff::with_linger), call
//! [`Locks::shutdown`].
//!
//! A call blocks its thread until it completes, with the same timeouts as the async call.
//!
//! **Warning:** do not use these locks on a thread that runs async code. A call would block all
//! tasks there, including the store's client if that was connected on the same runtime. Use the
//! async [`Locks`](crate::Locks), or `spawn_blocking`.

mod driver;
mod guard;
mod lock;

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use crate::api::locks::SHUTDOWN_LIMIT;
use crate::api::ticket::Ticket;
use crate::types::error::{BackendError, LockError};
use crate::types::name::LockName;
use driver::Driver;
pub use guard::LockGuard;
pub use lock::DistributedLock;

/// Creates blocking locks on one backend. Cheap to clone; clones share everything.
///
/// When the last clone, lock and guard are dropped, the drop waits up to 5 s for requests in
/// flight, and stops the background thread.
#[derive(Debug, Clone)]
pub struct Locks {
    inner: Arc<Inner>,
}

/// Shared by all clones, locks and guards.
struct Inner {
    locks: crate::Locks,
    driver: Driver,
}

impl Locks {
    /// Uses the same backend, prefix and options as `locks`. Starts a background thread.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if the system cannot start a thread.
    ///
    /// ```
    /// # use lock_core::{BackendError, Locks, blocking};
    /// # fn main() -> Result<(), BackendError> {
    /// # let locks = fixtures::examples::locks_in_memory();
    /// let for_threads = blocking::Locks::new(locks.clone())?;
    /// # Ok(()) }
    /// ```
    pub fn new(locks: crate::Locks) -> Result<Self, BackendError> {
        Ok(Self::with_driver(locks, Driver::start()?))
    }

    /// Creates the async `Locks` on the background thread, so that the background tasks of the
    /// store's client run there too. Use it for every client that connects, unless it is connected
    /// on a runtime that keeps running.
    ///
    /// # Errors
    ///
    /// The errors of the future, and [`BackendError`] if the system cannot start a thread.
    ///
    /// ```
    /// # use fixtures::examples::MemoryBackend as B;
    /// # use lock_core::{BackendError, Locks, blocking};
    /// # async fn connect(url: &str) -> Result<B, BackendError> { Ok(B::new()) }
    /// # fn main() -> Result<(), BackendError> {
    /// # let url = String::new();
    /// let locks = blocking::Locks::connect(async move {
    ///     let backend: B = connect(&url).await?; // RedisBackend::connect(&url)
    ///     Ok(Locks::new(backend).with_prefix("shop:"))
    /// })?;
    /// # Ok(()) }
    /// ```
    pub fn connect<F>(locks: F) -> Result<Self, BackendError>
    where
        F: Future<Output = Result<crate::Locks, BackendError>> + Send + 'static,
    {
        let driver = Driver::start()?;
        let locks = driver.wait(locks);
        let locks = locks.map_err(|error| BackendError::permanent(error.to_string()))??;
        Ok(Self::with_driver(locks, driver))
    }

    fn with_driver(locks: crate::Locks, driver: Driver) -> Self {
        Self {
            inner: Arc::new(Inner { locks, driver }),
        }
    }

    /// Creates the lock called `name`: see [`crate::Locks::lock`].
    #[must_use]
    pub fn lock(&self, name: impl LockName) -> DistributedLock {
        DistributedLock::new(&self.inner, self.inner.locks.lock(name))
    }

    /// Acquires the lock called `name`, runs `body` with its guard, and releases it: see
    /// [`DistributedLock::with`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::with`].
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// locks.with("import", |guard| guard.check())?;
    /// # Ok(()) }
    /// ```
    pub fn with<T, E, F>(&self, name: impl LockName, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: FnOnce(&LockGuard) -> Result<T, E>,
    {
        self.lock(name).with(body)
    }

    /// Like [`with`](Self::with), but makes one attempt to take the lock: see
    /// [`DistributedLock::try_with`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::try_with`].
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// match locks.try_with("import", |guard| guard.check()) {
    ///     Err(error) if error.is_busy() => println!("another import is running"),
    ///     result => result?,
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_with<T, E, F>(&self, name: impl LockName, body: F) -> Result<T, E>
    where
        E: From<LockError>,
        F: FnOnce(&LockGuard) -> Result<T, E>,
    {
        self.lock(name).try_with(body)
    }

    /// Like [`with`](Self::with), for a body that returns any value: see [`DistributedLock::run`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::run`].
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// let sum = locks.run("sum", |_guard| 1 + 1)?;
    /// # Ok(()) }
    /// ```
    pub fn run<T, F>(&self, name: impl LockName, body: F) -> Result<T, LockError>
    where
        F: FnOnce(&LockGuard) -> T,
    {
        self.lock(name).run(body)
    }

    /// Like [`run`](Self::run), but makes one attempt to take the lock: see
    /// [`DistributedLock::try_run`].
    ///
    /// # Errors
    ///
    /// See [`DistributedLock::try_run`].
    ///
    /// ```
    /// # use lock_core::{LockError, blocking::Locks};
    /// # fn main() -> Result<(), LockError> {
    /// # let locks = Locks::new(fixtures::examples::locks_in_memory()).unwrap();
    /// match locks.try_run("cleanup", |_guard| println!("cleaning up")) {
    ///     Err(error) if error.is_busy() => println!("another process cleans up"),
    ///     result => result?,
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_run<T, F>(&self, name: impl LockName, body: F) -> Result<T, LockError>
    where
        F: FnOnce(&LockGuard) -> T,
    {
        self.lock(name).try_run(body)
    }

    /// Turns a ticket into a guard: see [`crate::Locks::resume`].
    ///
    /// # Errors
    ///
    /// See [`crate::Locks::resume`].
    pub fn resume(&self, ticket: &Ticket) -> Result<LockGuard, LockError> {
        let (locks, ticket) = (self.inner.locks.clone(), ticket.clone());
        let guard = self
            .inner
            .driver
            .wait(async move { locks.resume(&ticket).await })??;
        Ok(LockGuard::new(&self.inner, guard))
    }

    /// Stops using the backend, for this `Locks` and all clones, including async ones: see
    /// [`crate::Locks::shutdown`]. Returns whether all requests in flight completed within 5 s.
    pub fn shutdown(&self) -> bool {
        let locks = self.inner.locks.clone();
        let done = self
            .inner
            .driver
            .wait(async move { locks.shutdown().await });
        done.unwrap_or(false)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let locks = self.locks.clone();
        let idle = self
            .driver
            .wait(async move { locks.idle_within(SHUTDOWN_LIMIT).await });
        // After the timeout, the remaining entries expire with their ttl.
        drop(idle);
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.locks.fmt(f)
    }
}
