//! Any one of several locks.

use std::time::Duration;

use lock_core::{
    AnyLock, AnyLockGuard, GuardPolicy, LocalHandoff, LockError, LockGuard, LockName, LockOptions,
    Locks, Released, RenewalPolicy, RetryPolicy,
};

use crate::{sends, spawns};

types! {
    AnyLock: Clone;
    AnyLockGuard: std::ops::Deref<Target = LockGuard>;
}

functions! {
    AnyLock {
        with_ttl: fn(AnyLock, Duration) -> AnyLock,
        with_retry: fn(AnyLock, RetryPolicy) -> AnyLock,
        with_wait: fn(AnyLock, Duration) -> AnyLock,
        with_renewal: fn(AnyLock, RenewalPolicy) -> AnyLock,
        with_guard: fn(AnyLock, GuardPolicy) -> AnyLock,
        with_local_handoff: fn(AnyLock, LocalHandoff) -> AnyLock,
        with_passing_on: fn(AnyLock, LocalHandoff) -> AnyLock,
        with_op_timeout: fn(AnyLock, Duration) -> AnyLock,
        with_min_validity: fn(AnyLock, Duration) -> AnyLock,
        with_key_in_logs: fn(AnyLock, bool) -> AnyLock,
        with_options: fn(AnyLock, LockOptions) -> AnyLock,
    }
    AnyLockGuard { into_guard: fn(AnyLockGuard) -> LockGuard, }
}

constant! { AnyLockGuard { index(it: &AnyLockGuard) -> usize; } }

fn any<N: LockName>(
    locks: &Locks,
    names: impl IntoIterator<Item = N>,
    label: impl Into<String>,
) -> AnyLock {
    locks.any::<N>(names).with_label(label)
}

fn futures(lock: &AnyLock, guard: AnyLockGuard) {
    sends::<Result<AnyLockGuard, LockError>>(lock.try_acquire());
    sends::<Result<AnyLockGuard, LockError>>(lock.acquire());
    spawns::<Result<Released, LockError>>(guard.release());
}
