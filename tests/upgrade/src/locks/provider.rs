//! Locks behind traits.

use std::sync::Arc;
use std::time::Duration;

use lock_core::{Lock, LockError, LockGuard, LockName, LockProvider, LockSpec, Locks};

use crate::{is, returns, sends};

types! {
    Arc<dyn LockProvider>: Clone;
    Locks: LockProvider;
    LockSpec: Clone, Eq;
}

functions! {
    LockSpec {
        with_ttl: fn(LockSpec, Duration) -> LockSpec,
        with_wait: fn(LockSpec, Duration) -> LockSpec,
        name: fn(&LockSpec) -> &str,
        ttl: fn(&LockSpec) -> Option<Duration>,
        wait: fn(&LockSpec) -> Option<Duration>,
    }
}

fn create(provider: &dyn LockProvider, name: impl LockName, other_name: impl LockName) {
    is::<Arc<dyn Lock>>(provider.lock(name));
    is::<Arc<dyn Lock>>(provider.create_lock(LockSpec::new(other_name)));
}

fn run<T, F: AsyncFnOnce(&LockGuard) -> T>(lock: &dyn Lock, [one, other]: [F; 2]) {
    returns::<Result<T, LockError>>(lock.run::<T, F>(one));
    returns::<Result<T, LockError>>(lock.try_run::<T, F>(other));
}

fn with<T, E, F>(lock: &dyn Lock, [one, other]: [F; 2])
where
    E: From<LockError>,
    F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
{
    returns::<Result<T, E>>(lock.with::<T, E, F>(one));
    returns::<Result<T, E>>(lock.try_with::<T, E, F>(other));
}

fn futures(lock: &dyn Lock) {
    sends::<Result<u8, LockError>>(lock.run(async |_: &LockGuard| 1));
    sends::<Result<u8, LockError>>(lock.try_run(async |_: &LockGuard| 1));
    sends::<Result<u8, LockError>>(lock.with(async |_: &LockGuard| Ok(1)));
    sends::<Result<u8, LockError>>(lock.try_with(async |_: &LockGuard| Ok(1)));
}
