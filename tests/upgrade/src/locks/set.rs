//! Sets of locks.

use std::time::Duration;

use lock_core::{
    GuardPolicy, LocalHandoff, LockError, LockGuard, LockName, LockOptions, LockSet, LockSetGuard,
    Locks, LossReason, Released, RenewalPolicy, RetryPolicy,
};

use crate::{returns, sends, spawns};

types! {
    LockSet: Clone;
    LockSetGuard:;
}

functions! {
    LockSet {
        with_ttl: fn(LockSet, Duration) -> LockSet,
        with_retry: fn(LockSet, RetryPolicy) -> LockSet,
        with_wait: fn(LockSet, Duration) -> LockSet,
        with_renewal: fn(LockSet, RenewalPolicy) -> LockSet,
        with_guard: fn(LockSet, GuardPolicy) -> LockSet,
        with_local_handoff: fn(LockSet, LocalHandoff) -> LockSet,
        with_passing_on: fn(LockSet, LocalHandoff) -> LockSet,
        with_op_timeout: fn(LockSet, Duration) -> LockSet,
        with_min_validity: fn(LockSet, Duration) -> LockSet,
        with_key_in_logs: fn(LockSet, bool) -> LockSet,
        with_options: fn(LockSet, LockOptions) -> LockSet,
        shared: fn(LockSet) -> LockSet,
        at_most: fn(LockSet, u32) -> LockSet,
        permits: fn(LockSet, u32) -> LockSet,
        keep_for: fn(LockSet, Duration) -> LockSet,
    }
    LockSetGuard {
        guards: fn(&LockSetGuard) -> &[LockGuard],
        is_held: fn(&LockSetGuard) -> bool,
        check: fn(&LockSetGuard) -> Result<(), LockError>,
        remaining: fn(&LockSetGuard) -> Duration,
        checkpoint: fn(&LockSetGuard),
    }
}

fn all<N: LockName>(
    locks: &Locks,
    names: impl IntoIterator<Item = N>,
    label: impl Into<String>,
) -> LockSet {
    locks.all(names).with_label(label)
}

fn with<T, E, F>(set: &LockSet, [one, other]: [F; 2], body: impl AsyncFnOnce(&LockSetGuard) -> T)
where
    E: From<LockError>,
    F: AsyncFnOnce(&LockSetGuard) -> Result<T, E>,
{
    returns::<Result<T, E>>(set.with(one));
    returns::<Result<T, E>>(set.try_with(other));
    returns::<Result<T, LockError>>(set.run(body));
}

fn try_run<T, F: AsyncFnOnce(&LockSetGuard) -> T>(set: &LockSet, body: F) {
    returns::<Result<T, LockError>>(set.try_run::<T, F>(body));
}

fn run<F: Future>(guard: &LockSetGuard, future: F) {
    returns::<Result<F::Output, LockError>>(guard.run(future));
}

fn futures(set: &LockSet, [one, other]: [LockSetGuard; 2], period: Duration) {
    sends::<Result<LockSetGuard, LockError>>(set.try_acquire());
    sends::<Result<LockSetGuard, LockError>>(set.acquire());
    sends::<Result<u8, LockError>>(set.with(async |_: &LockSetGuard| Ok(1)));
    sends::<Result<u8, LockError>>(set.try_with(async |_: &LockSetGuard| Ok(1)));
    sends::<Result<u8, LockError>>(set.run(async |_: &LockSetGuard| 1));
    sends::<Result<u8, LockError>>(set.try_run(async |_: &LockSetGuard| 1));
    sends::<LossReason>(one.lost());
    sends::<Result<u8, LockError>>(one.run(async { 1 }));
    spawns::<Result<Released, LockError>>(one.release());
    spawns::<Result<(), LockError>>(other.keep_for(period));
}
