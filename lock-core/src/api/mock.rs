//! Mocks for testing code that uses locks. Use `lock-memory` where timing matters, and
//! `lock-testkit` to test a backend.
//!
//! This module exports the mocks, and `mockall`. Each trait method has an `expect_` method.
//!
//! `MockLockProvider` replaces a [`LockProvider`](crate::LockProvider), and `MockLock` a single
//! lock: see [`guard_now`] and [`lose`]. `MockLockBackend` replaces the store behind [`Locks`], to
//! return exact responses. It needs expectations for `capabilities` and `wakeups`, and for
//! `inspect` if it has no queue and your code acquires one lock in a loop. Here it rejects the
//! credentials:
//!
//! ```
//! # extern crate lock_core as fencelock;
//! use std::sync::Arc;
//!
//! use fencelock::{BackendError, Capabilities, LockError, Locks, MockLockBackend};
//!
//! /// The code under test: returns 409 if the order is being charged already, 503 if a retry may
//! /// help, and 500 if not.
//! async fn charge(locks: &Locks, order: u32) -> u16 {
//!     match locks.with(("order", order), async |_guard| Ok::<_, LockError>(())).await {
//!         Ok(()) => 200,
//!         Err(error) if error.is_busy() => 409,
//!         Err(LockError::Backend { transient: false, .. }) => 500,
//!         Err(_) => 503,
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() {
//! let mut store = MockLockBackend::new();
//! store.expect_capabilities().returning(Capabilities::new);
//! store.expect_wakeups().returning(|| None);
//! store
//!     .expect_try_acquire()
//!     .withf(|request| request.key.as_str() == "order:7")
//!     .once() // permanent errors are not retried
//!     .returning(|_| Err(BackendError::permanent("no such user")));
//!
//! let locks = Locks::from_arc(Arc::new(store));
//! assert_eq!(charge(&locks, 7).await, 500);
//! # }
//! ```

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use tokio::task::coop::unconstrained;
// The pages that mockall generates have dead links.
#[doc(hidden)]
pub use mockall;

#[doc(hidden)]
pub use crate::api::lock::MockLock;
#[doc(hidden)]
pub use crate::api::provider::MockLockProvider;
#[doc(hidden)]
pub use crate::backend::MockLockBackend;

use crate::api::guard::LockGuard;
use crate::api::locks::Locks;
use crate::api::loss_handle::LossHandle;
use crate::backend::force::LockDetails;
use crate::backend::{
    AcquireRequest, Attempt, Capabilities, Grant, Holders, LockBackend, Ownership, ReclaimRequest,
    RenewRequest, Role, Wakeups,
};
use crate::types::error::{BackendError, LockError, LossReason};
use crate::types::fencing::{FencingRange, FencingToken};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::name::LockName;

/// Creates a guard for the lock `key` without a store, which a mocked [`Lock`](crate::Lock) can
/// return. It never expires, and its release has no effect. [`guard_now`] needs no await.
///
/// # Errors
///
/// [`LockError::Invalid`] if the key is invalid; [`LockError::NoRuntime`] outside a tokio runtime.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{Lock, LockError, MockLock, mock};
///
/// async fn charge(lock: &dyn Lock) -> Result<&'static str, LockError> {
///     let guard = lock.try_acquire().await?;
///     guard.release().await?;
///     Ok("charged")
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), LockError> {
/// let guard = mock::guard("order:7").await?;
/// let mut lock = MockLock::new();
/// lock.expect_try_acquire().return_once(|| Ok(guard));
/// assert_eq!(charge(&lock).await?, "charged");
/// # Ok(()) }
/// ```
pub async fn guard(key: impl LockName) -> Result<LockGuard, LockError> {
    Locks::from_arc(Arc::new(NoStore))
        .lock(key)
        .try_acquire()
        .await
}

/// Like [`guard`](fn@guard), but without an await, so that a mock can call it in `returning`.
///
/// # Errors
///
/// As for [`guard`](fn@guard).
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{Lock, LockError, MockLock, mock};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), LockError> {
/// let mut lock = MockLock::new();
/// lock.expect_acquire().returning(|| mock::guard_now("sum"));
///
/// let lock: &dyn Lock = &lock;
/// assert_eq!(lock.run(async |_guard| 1 + 1).await?, 2);
/// # Ok(()) }
/// ```
pub fn guard_now(key: impl LockName) -> Result<LockGuard, LockError> {
    // Only tokio's cooperative scheduling could make this attempt yield.
    let attempt = unconstrained(guard(key)).now_or_never();
    attempt.unwrap_or_else(|| unreachable!("an attempt without a store does not wait"))
}

/// Makes the guard of `handle` lose its lock immediately, which cancels the work that runs under
/// it. Has no effect if the lock is already lost or released.
///
/// It tells no store, so use it only for the guards of this module.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{LockError, LossReason, mock};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), LockError> {
/// let guard = mock::guard_now("order:7")?;
/// let handle = guard.loss(); // keep it when you give the guard to a mock
/// mock::lose(&handle, LossReason::Taken);
/// assert!(!guard.is_held());
/// # Ok(()) }
/// ```
pub fn lose(handle: &LossHandle, reason: LossReason) {
    handle.lease.lose(reason);
}

/// Grants every request and stores nothing.
#[derive(Debug)]
pub(crate) struct NoStore;

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for NoStore {
    async fn try_acquire<'a>(&self, _: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let token = FencingToken::new(1);
        Ok(Attempt::Granted(Grant::new(Some(FencingRange::new(
            token, token,
        )))))
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        renewals.iter().map(|_| Ok(Ownership::Held)).collect()
    }

    async fn release(&self, _: &LockKey, _: &crate::Owner) -> Result<Ownership, BackendError> {
        Ok(Ownership::Held)
    }

    async fn inspect(&self, _: &LockKey) -> Result<Option<Holder>, BackendError> {
        Ok(None)
    }

    async fn inspect_all(&self, _: &LockKey) -> Result<LockDetails, BackendError> {
        Ok(LockDetails::default())
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new().with_fencing(true).with_any_ttl(true)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }

    fn address(&self) -> Option<String> {
        None
    }

    async fn role(&self, _: &LockKey) -> Result<Role, BackendError> {
        Ok(Role::default())
    }

    async fn idle(&self) {}

    async fn reclaim<'a>(&self, _: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        Ok(Ownership::Absent)
    }

    fn add_holders(&self, _: Holders) {}
}
