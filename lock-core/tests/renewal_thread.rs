//! Needs a process of its own, because it blocks the thread that renews all locks, and forks.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test"
)]

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use fork::Fork;
use lock_core::{BackendCall, LockBackend, LockError, LockGuard, Locks, Observed, RenewalPolicy};
use lock_testkit::eventually_blocking as eventually;
use lock_testkit::{Op, Scripted};
use tokio::runtime::{Builder, Runtime};

const SECOND: Duration = Duration::from_secs(1);

/// A lock with this ttl stays held if the machine stalls for several seconds.
const TTL: Duration = Duration::from_secs(20);

fn backend() -> Scripted {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_any_runtime(true);
    backend.with_capabilities(capabilities)
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().build().unwrap()
}

/// Waits until several renewals have moved the deadline of `guard`.
fn until_renewed(guard: &LockGuard) {
    let before = guard.deadline();
    eventually("the lock is renewed", || guard.deadline() > before + SECOND);
}

/// One test, because the second part needs the thread that the first one blocks.
#[test]
fn an_observer_that_blocks_delays_no_caller_and_a_forked_child_renews_only_its_own_locks() {
    an_extension_ends_in_time_while_an_observer_blocks();
    a_forked_child_renews_its_own_locks_and_not_those_of_its_parent();
}

fn an_extension_ends_in_time_while_an_observer_blocks() {
    let (end, ended) = mpsc::channel::<()>();
    let ended = Mutex::new(ended);
    let observed = Observed::new(backend(), move |call: &BackendCall<'_>| {
        if call.method == "renew" {
            let _ = ended.lock().unwrap().recv();
        }
    });
    runtime().block_on(async {
        let guard = Locks::new(observed).lock("k").acquire().await.unwrap();
        let extended = guard.extend(TTL).await;
        assert_matches!(extended, Err(LockError::Unknown { .. }));
        drop(end);
        // On a busy machine, the thread may need more than one op timeout to continue.
        while guard.extend(TTL).await.is_err() {
            assert!(guard.is_held());
        }
    });
}

fn a_forked_child_renews_its_own_locks_and_not_those_of_its_parent() {
    let backend = backend();
    let locks = Locks::new(backend.clone()).with_ttl(TTL);
    let locks = locks.with_renewal(RenewalPolicy::per_ttl(100));
    let runtime = runtime();
    let guard = runtime.block_on(locks.lock("parent").acquire()).unwrap();
    // While the thread sleeps, so that it holds no mutex that the child would wait for. It wakes up
    // 100 ms after each renewal, and renews again after 200 ms. A busy machine may let the test
    // continue too late.
    let last_renewal = || backend.calls_of(Op::Renew).last().map(|renewal| renewal.at);
    loop {
        let before = last_renewal();
        eventually("the lock is renewed", || last_renewal() > before);
        thread::sleep(Duration::from_millis(20));
        if last_renewal().is_some_and(|at| at.elapsed() < Duration::from_millis(80)) {
            break;
        }
    }
    match fork::fork().unwrap() {
        Fork::Child => {
            let passed = catch_unwind(AssertUnwindSafe(|| {
                let inherited = self::runtime().block_on(locks.lock("child").acquire());
                let error = inherited.unwrap_err();
                assert_matches!(error, LockError::Invalid { .. });
                keep_a_lock_in_the_child(&backend);
                drop((guard, runtime));
                let releases = backend.calls_of(Op::Release);
                assert!(releases.iter().all(|release| release.key != "parent"));
                take_the_parents_lock_after_its_end(&backend);
            }));
            std::process::exit(i32::from(passed.is_err()));
        }
        Fork::Parent(child) => {
            assert_eq!(fork::waitpid(child).unwrap(), 0, "the child has failed");
            until_renewed(&guard);
        }
    }
}

/// The child has a copy of the store. Nothing renews the parent's entry there.
fn keep_a_lock_in_the_child(backend: &Scripted) {
    let locks = Locks::new(backend.clone()).with_ttl(TTL);
    let locks = locks.with_renewal(RenewalPolicy::per_ttl(100));
    let of_parent = || {
        let renewals = backend.calls_of(Op::Renew);
        renewals.iter().filter(|one| one.key == "parent").count()
    };
    let (runtime, before) = (runtime(), of_parent());
    let guard = runtime.block_on(locks.lock("child").acquire()).unwrap();
    until_renewed(&guard);
    assert_eq!(of_parent(), before);
}

/// With a `Locks` of its own, the child sees what the store has.
fn take_the_parents_lock_after_its_end(backend: &Scripted) {
    let lock = Locks::new(backend.clone()).lock("parent");
    runtime().block_on(async {
        assert!(lock.try_acquire().await.unwrap_err().is_busy());
        assert!(backend.evict("parent"));
        assert!(lock.try_acquire().await.is_ok());
    });
}
