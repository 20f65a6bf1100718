//! Locks stay held while the application blocks its runtime, because a thread of the library renews
//! them. All of these tests run in real time.

use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};

use crate::common::*;
use crate::runtimes::often_renewed;
use lock_core::{BackendCall, LockBackend, Locks, Observed, RenewalPolicy};
use lock_testkit::{Effect, Op, Scripted};
use tokio::runtime::Runtime;
use tokio::time::{pause, sleep};

/// A backend that works on any runtime.
fn backend() -> Scripted {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_any_runtime(true);
    backend.with_capabilities(capabilities)
}

#[test]
fn an_extension_in_flight_does_not_hold_up_renewals() {
    let backend = backend();
    single().block_on(async {
        let locks = often_renewed(locks(&backend)).with_op_timeout(10 * SECOND);
        let guard = locks.lock("k").acquire().await.unwrap();
        backend.on(Op::Renew).next(Effect::DelayAfter(500 * MS));
        let mut extension = Box::pin(guard.renew_for(20 * SECOND));
        poll_once(&mut extension).await;
        // This blocks the runtime, which has not seen the answer yet.
        let before = guard.deadline();
        eventually("the lock is renewed", || guard.deadline() > before + SECOND);
        assert!(guard.is_held());
        extension.await.unwrap();
    });
}

#[test]
fn locks_stay_held_if_the_clock_is_paused_meanwhile() {
    let locks = locks(&backend());
    single().block_on(async {
        let long = locks.lock("long").acquire().await.unwrap();
        pause();
        let short = locks.lock("short").with_ttl(10 * SECOND);
        let short = short.acquire().await.unwrap();
        sleep(HOUR).await;
        assert!(long.is_held() && short.is_held());
        long.extend(SECOND).await.unwrap();
    });
}

#[test]
fn renewals_leave_the_threads_of_the_application_unless_the_clock_is_paused() {
    for (make, stays) in [(single as fn() -> Runtime, false), (paused, true)] {
        let threads: Arc<Mutex<Vec<ThreadId>>> = Arc::default();
        let seen = Arc::clone(&threads);
        let observed = Observed::new(backend(), move |call: &BackendCall<'_>| {
            if call.method == "renew" {
                seen.lock().unwrap().push(thread::current().id());
            }
        });
        make().block_on(async {
            let renewal = RenewalPolicy::per_ttl(100);
            let lock = Locks::new(observed).lock("k").with_renewal(renewal);
            // The other thread may stand still before it answers the extension.
            let lock = lock.with_op_timeout(20 * SECOND);
            let guard = lock.acquire().await.unwrap();
            guard.extend(SECOND).await.unwrap();
            while threads.lock().unwrap().len() < 3 {
                sleep(10 * MS).await;
            }
        });
        let here = thread::current().id();
        let mut threads = threads.lock().unwrap().clone();
        threads.dedup();
        assert!(threads.len() == 1 && (threads[0] == here) == stays);
    }
}

#[test]
fn limits_end_the_lock_of_a_holder_that_hangs() {
    let renewal = RenewalPolicy::default();
    for renewal in [
        renewal.hold_at_most(2 * SECOND),
        renewal.while_progressing(SECOND),
    ] {
        let backend = backend();
        single().block_on(async {
            let lock = lock(&backend).with_ttl(SECOND).with_renewal(renewal);
            let guard = lock.acquire().await.unwrap();
            eventually("the lock is free", || is_free(&backend));
            assert!(!guard.is_held());
        });
    }
}

#[tokio::test]
async fn a_renewal_without_a_connection_is_not_repeated_after_the_release() {
    let backend = backend();
    backend.on(Op::Renew).next(Effect::Ask);
    let locks = often_renewed(locks(&backend));
    let guard = locks.lock("k").acquire().await.unwrap();
    let renewal = backend.next_call().await;
    drop(guard);
    sleep(600 * MS).await;
    renewal.fail(lock_core::BackendError::transient("cannot connect"));
    sleep(SECOND).await;
    assert_eq!(backend.calls_of(Op::Renew).len(), 1);
}
