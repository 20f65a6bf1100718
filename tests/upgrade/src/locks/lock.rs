//! Locks, guards and tickets.

use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lock_core::{
    CheckStatement, DistributedLock, FencingToken, GuardPolicy, Holder, LocalHandoff, Lock,
    LockBackend, LockError, LockGuard, LockKey, LockName, LockOptions, Locks, LossHandle,
    LossReason, PassingOn, Released, RenewalPolicy, RetryPolicy, Ticket, with_lock,
};

use crate::{is, returns, sends, spawns};

types! {
    CheckStatement: Clone;
    DistributedLock: Clone, Lock;
    LockGuard:;
    Locks: Clone;
    LossHandle: Clone;
    Released: Copy, Eq, Hash, UnwindSafe, RefUnwindSafe;
    Ticket: Clone, Eq, FromStr<Err = LockError>, UnwindSafe, RefUnwindSafe;
    Arc<dyn Lock>: Clone;
}

functions! {
    CheckStatement {
        sql: fn(&CheckStatement) -> &str,
        verdict: fn(&CheckStatement, &str) -> Result<(), LockError>,
    }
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
        keep_for: fn(DistributedLock, Duration) -> DistributedLock,
        key: fn(&DistributedLock) -> &LockKey,
    }
    LockGuard {
        key: fn(&LockGuard) -> &LockKey,
        fencing_token: fn(&LockGuard) -> Option<FencingToken>,
        is_held: fn(&LockGuard) -> bool,
        check: fn(&LockGuard) -> Result<(), LockError>,
        remaining: fn(&LockGuard) -> Duration,
        deadline: fn(&LockGuard) -> Instant,
        loss: fn(&LockGuard) -> LossHandle,
        checkpoint: fn(&LockGuard),
        leave_to_expire: fn(LockGuard),
    }
    Locks {
        install_global: fn(Locks) -> Result<(), LockError>,
        global: fn() -> Result<&'static Locks, LockError>,
        from_arc: fn(Arc<dyn LockBackend>) -> Locks,
        with_ttl: fn(Locks, Duration) -> Locks,
        with_retry: fn(Locks, RetryPolicy) -> Locks,
        with_wait: fn(Locks, Duration) -> Locks,
        with_renewal: fn(Locks, RenewalPolicy) -> Locks,
        with_guard: fn(Locks, GuardPolicy) -> Locks,
        with_passing_on: fn(Locks, PassingOn) -> Locks,
        with_op_timeout: fn(Locks, Duration) -> Locks,
        with_min_validity: fn(Locks, Duration) -> Locks,
        with_local_handoff: fn(Locks, LocalHandoff) -> Locks,
        with_key_in_logs: fn(Locks, bool) -> Locks,
        with_options: fn(Locks, LockOptions) -> Locks,
    }
    LossHandle {
        is_held: fn(&LossHandle) -> bool,
    }
    Ticket {
        key: fn(&Ticket) -> &LockKey,
        remaining: fn(&Ticket) -> Duration,
        expose: fn(&Ticket) -> String,
    }
}

fn released(released: Released) {
    match released {
        Released::Released | Released::Expired | Released::TakenOver => {}
        _ => {}
    }
}

// Generic functions.

fn locks<B: LockBackend, P: AsRef<str>, L: Into<String>>(backend: B, prefix: P, label: L) -> Locks {
    Locks::new(backend).with_prefix(prefix).with_label(label)
}

fn lock<N: LockName, L: Into<String>>(locks: &Locks, name: N, label: L) -> DistributedLock {
    locks.lock(name).with_label(label)
}

fn with<T, E, F>(locks: &Locks, name: impl LockName, body: [F; 3])
where
    E: From<LockError>,
    F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
{
    let [one, two, three] = body;
    returns::<Result<T, E>>(locks.lock("name").with(one));
    returns::<Result<T, E>>(locks.with("name", two));
    returns::<Result<T, E>>(with_lock(name, three));
}

fn try_with<T, E, F>(locks: &Locks, name: impl LockName, [one, other]: [F; 2])
where
    E: From<LockError>,
    F: AsyncFnOnce(&LockGuard) -> Result<T, E>,
{
    returns::<Result<T, E>>(locks.lock("name").try_with(one));
    returns::<Result<T, E>>(locks.try_with(name, other));
}

fn run_body<T, F>(locks: &Locks, name: impl LockName, [one, other]: [F; 2])
where
    F: AsyncFnOnce(&LockGuard) -> T,
{
    returns::<Result<T, LockError>>(locks.lock("name").run(one));
    returns::<Result<T, LockError>>(locks.run(name, other));
}

fn try_run<T, F: AsyncFnOnce(&LockGuard) -> T>(lock: &DistributedLock, body: F) {
    returns::<Result<T, LockError>>(lock.try_run::<T, F>(body));
}

fn try_run_by_name<T>(locks: &Locks, name: impl LockName, body: impl AsyncFnOnce(&LockGuard) -> T) {
    returns::<Result<T, LockError>>(locks.try_run(name, body));
}

fn check_statement(lock: LossHandle, sql: impl FnOnce(FencingToken) -> String) {
    is::<Result<CheckStatement, LockError>>(CheckStatement::new(lock, sql));
}

// Async functions.

fn acquiring(locks: &Locks, lock: &DistributedLock, ticket: &Ticket) {
    sends::<Result<LockGuard, LockError>>(lock.try_acquire());
    sends::<Result<LockGuard, LockError>>(lock.acquire());
    sends::<Result<Option<Holder>, LockError>>(lock.status());
    sends::<Result<LockGuard, LockError>>(locks.resume(ticket));
    sends::<bool>(locks.shutdown());
    sends::<bool>(locks.drain(Duration::ZERO));
    sends::<Result<u8, LockError>>(lock.with(async |_: &LockGuard| Ok(1)));
    sends::<Result<u8, LockError>>(locks.with("name", async |_: &LockGuard| Ok(1)));
    sends::<Result<u8, LockError>>(lock.try_with(async |_: &LockGuard| Ok(1)));
    sends::<Result<u8, LockError>>(locks.try_with("name", async |_: &LockGuard| Ok(1)));
    sends::<Result<u8, LockError>>(lock.run(async |_: &LockGuard| 1));
    sends::<Result<u8, LockError>>(lock.try_run(async |_: &LockGuard| 1));
    sends::<Result<u8, LockError>>(locks.run("name", async |_: &LockGuard| 1));
    sends::<Result<u8, LockError>>(locks.try_run("name", async |_: &LockGuard| 1));
    sends::<Result<u8, LockError>>(with_lock("name", async |_: &LockGuard| Ok(1)));
}

fn holding(guard: &LockGuard, time: Duration) {
    sends::<LossReason>(guard.lost());
    sends::<LossReason>(guard.loss().lost());
    sends::<Result<(), LockError>>(guard.extend(time));
    sends::<Result<(), LockError>>(guard.renew_for(time));
    sends::<Result<u8, LockError>>(guard.run(async { 1 }));
}

fn run<F: Future>(guard: &LockGuard, future: F) {
    returns::<Result<F::Output, LockError>>(guard.run(future));
}

fn release(guard: LockGuard) -> impl Future<Output = Result<Released, LockError>> + Send + 'static {
    guard.release()
}

fn keep_for(guard: LockGuard, period: Duration) {
    spawns::<Result<(), LockError>>(guard.keep_for(period));
}

/// The bound of the body has a trait that programs cannot name, so this passes actual bodies.
fn spawn<T: Send + 'static>([one, other]: [LockGuard; 2], value: T) {
    async fn work(guard: &LockGuard) -> bool {
        guard.run(async {}).await.is_ok()
    }
    spawns::<Result<bool, LockError>>(one.spawn(work));
    spawns::<Result<(bool, T), LockError>>(other.spawn(async |guard| (work(guard).await, value)));
}

fn into_ticket(guard: LockGuard) {
    sends::<Result<Ticket, (LockGuard, LockError)>>(guard.into_ticket());
}

fn any_lock(lock: &dyn Lock) {
    let _: &LockKey = lock.key();
    sends::<Result<LockGuard, LockError>>(lock.try_acquire());
    sends::<Result<LockGuard, LockError>>(lock.acquire());
    sends::<Result<Option<Holder>, LockError>>(lock.status());
}

functions! {
    Locks {
        with_process_label: fn(Locks) -> Locks,
    }
    LossHandle {
        check: fn(&LossHandle) -> Result<(), LockError>,
        key: fn(&LossHandle) -> &LockKey,
        fencing_token: fn(&LossHandle) -> Option<FencingToken>,
        ttl: fn(&LossHandle) -> Duration,
    }
}
