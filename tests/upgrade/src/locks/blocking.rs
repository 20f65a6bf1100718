//! Locks for threads.

use std::time::{Duration, Instant};

use lock_core::blocking::{DistributedLock, LockGuard, Locks};
use lock_core::{
    BackendError, FencingToken, GuardPolicy, Holder, LocalHandoff, LockError, LockKey, LockName,
    LockOptions, LossHandle, LossReason, PassingOn, Released, RenewalPolicy, RetryPolicy, Ticket,
};

use crate::is;

types! {
    DistributedLock: Clone;
    LockGuard:;
    Locks: Clone;
}

functions! {
    DistributedLock {
        with_ttl: fn(DistributedLock, Duration) -> DistributedLock,
        with_retry: fn(DistributedLock, RetryPolicy) -> DistributedLock,
        with_wait: fn(DistributedLock, Duration) -> DistributedLock,
        with_renewal: fn(DistributedLock, RenewalPolicy) -> DistributedLock,
        with_guard: fn(DistributedLock, GuardPolicy) -> DistributedLock,
        with_passing_on: fn(DistributedLock, PassingOn) -> DistributedLock,
        with_op_timeout: fn(DistributedLock, Duration) -> DistributedLock,
        with_min_validity: fn(DistributedLock, Duration) -> DistributedLock,
        with_options: fn(DistributedLock, LockOptions) -> DistributedLock,
        with_local_handoff: fn(DistributedLock, LocalHandoff) -> DistributedLock,
        with_key_in_logs: fn(DistributedLock, bool) -> DistributedLock,
        shared: fn(DistributedLock) -> DistributedLock,
        at_most: fn(DistributedLock, u32) -> DistributedLock,
        permits: fn(DistributedLock, u32) -> DistributedLock,
        key: fn(&DistributedLock) -> &LockKey,
        try_acquire: fn(&DistributedLock) -> Result<LockGuard, LockError>,
        acquire: fn(&DistributedLock) -> Result<LockGuard, LockError>,
        status: fn(&DistributedLock) -> Result<Option<Holder>, LockError>,
    }
    LockGuard {
        key: fn(&LockGuard) -> &LockKey,
        fencing_token: fn(&LockGuard) -> Option<FencingToken>,
        is_held: fn(&LockGuard) -> bool,
        check: fn(&LockGuard) -> Result<(), LockError>,
        remaining: fn(&LockGuard) -> Duration,
        deadline: fn(&LockGuard) -> Instant,
        lost_within: fn(&LockGuard, Duration) -> Option<LossReason>,
        loss: fn(&LockGuard) -> LossHandle,
        checkpoint: fn(&LockGuard),
        extend: fn(&LockGuard, Duration) -> Result<(), LockError>,
        renew_for: fn(&LockGuard, Duration) -> Result<(), LockError>,
        release: fn(LockGuard) -> Result<Released, LockError>,
        keep_for: fn(LockGuard, Duration) -> Result<(), LockError>,
        leave_to_expire: fn(LockGuard),
        into_ticket: fn(LockGuard) -> Result<Ticket, (LockGuard, LockError)>,
    }
    Locks {
        new: fn(lock_core::Locks) -> Result<Locks, BackendError>,
        resume: fn(&Locks, &Ticket) -> Result<LockGuard, LockError>,
        shutdown: fn(&Locks) -> bool,
    }
}

fn connect<F>(locks: F) -> Result<Locks, BackendError>
where
    F: Future<Output = Result<lock_core::Locks, BackendError>> + Send + 'static,
{
    Locks::connect(locks)
}

fn lock<N: LockName, L: Into<String>>(locks: &Locks, name: N, label: L) -> DistributedLock {
    locks.lock(name).with_label(label)
}

fn with<T, E, F>(locks: &Locks, name: impl LockName, body: [F; 2])
where
    E: From<LockError>,
    F: FnOnce(&LockGuard) -> Result<T, E>,
{
    let [one, two] = body;
    is::<Result<T, E>>(locks.lock("name").with(one));
    is::<Result<T, E>>(locks.with(name, two));
}

fn try_with<T, E, F>(locks: &Locks, name: impl LockName, [one, other]: [F; 2])
where
    E: From<LockError>,
    F: FnOnce(&LockGuard) -> Result<T, E>,
{
    is::<Result<T, E>>(locks.lock("name").try_with::<T, E, F>(one));
    is::<Result<T, E>>(locks.try_with(name, other));
}

fn run<T, F: FnOnce(&LockGuard) -> T>(locks: &Locks, name: impl LockName, [one, other]: [F; 2]) {
    is::<Result<T, LockError>>(locks.lock("name").run::<T, F>(one));
    is::<Result<T, LockError>>(locks.run(name, other));
}

fn try_run<T, F>(locks: &Locks, name: impl LockName, [one, other]: [F; 2])
where
    F: FnOnce(&LockGuard) -> T,
{
    is::<Result<T, LockError>>(locks.lock("name").try_run::<T, F>(one));
    is::<Result<T, LockError>>(locks.try_run(name, other));
}
