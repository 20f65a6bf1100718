//! Doubles for tests.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use lock_core::mock::mockall::predicate;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, Grant, LockBackend, LockError, LockGuard,
    LockKey, LockName, LockSpec, LossHandle, LossReason, MockLock, MockLockBackend,
    MockLockProvider, Owner, Ownership, RenewRequest, mock,
};

use crate::{is, sends};

types! {
    MockLock: Default, lock_core::Lock, UnwindSafe, RefUnwindSafe;
    MockLockBackend: Default, LockBackend, UnwindSafe, RefUnwindSafe;
    MockLockProvider: Default, lock_core::LockProvider, UnwindSafe, RefUnwindSafe;
}

functions! {
    MockLock {
        new: fn() -> MockLock,
        checkpoint: fn(&mut MockLock),
    }
    MockLockBackend {
        new: fn() -> MockLockBackend,
        checkpoint: fn(&mut MockLockBackend),
    }
    MockLockProvider {
        new: fn() -> MockLockProvider,
        checkpoint: fn(&mut MockLockProvider),
    }
}

const _: fn(&LossHandle, LossReason) = mock::lose;

fn guard_now(key: impl LockName) {
    is::<Result<LockGuard, LockError>>(mock::guard_now(key));
}

fn provider(mut provider: MockLockProvider, lock: MockLock) {
    provider
        .expect_create_lock()
        .withf(|spec: &LockSpec| spec.name() == "name")
        .return_once(|_: LockSpec| Arc::new(lock));
}

fn guard<N: LockName + Send>(key: N) {
    sends::<Result<LockGuard, LockError>>(mock::guard(key));
}

fn lock(mut lock: MockLock, key: LockKey, guard: LockGuard, error: LockError) {
    lock.expect_key().return_const(key);
    lock.expect_try_acquire().return_once(|| Ok(guard));
    lock.expect_acquire()
        .times(2)
        .returning(move || Err(error.clone()));
    lock.expect_status().once().returning(|| Ok(None));
}

fn backend(mut backend: MockLockBackend) {
    backend
        .expect_try_acquire()
        .withf(|request: &AcquireRequest<'_>| request.tokens == 1)
        .returning(|_| Ok(Attempt::Granted(Grant::new(None))));
    backend
        .expect_renew()
        .returning(|renewals: &[RenewRequest<'_>]| {
            renewals.iter().map(|_| Ok(Ownership::Held)).collect()
        });
    backend
        .expect_release()
        .with(predicate::always(), predicate::always())
        .returning(|_: &LockKey, _: &Owner| Err(BackendError::unknown("no answer")));
    backend.expect_inspect().returning(|_: &LockKey| Ok(None));
    backend.expect_capabilities().returning(Capabilities::new);
    backend.expect_wakeups().returning(|| None);
}
