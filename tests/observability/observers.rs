//! Observers of a backend, and subscribers and observers that panic.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::{BackendCall, LockBackend, LockGuard, Locks, LossReason, MemoryBackend, Observed};
use lock_testkit::Scripted;
use tokio::time::sleep;

use crate::{ONE_AT_A_TIME, TTL, in_paused_time};

/// A subscriber that panics at each event.
fn panicking_subscriber() -> impl tracing::Subscriber + Send + Sync {
    struct Panics;
    impl Write for Panics {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            panic!("a subscriber panics");
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_writer(|| Panics)
        .finish()
}

#[test]
fn a_panic_in_a_subscriber_does_not_reach_a_drop() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    in_paused_time(async {
        let backend = Scripted::honest();
        let guard = Locks::new(backend.clone())
            .lock("k")
            .acquire()
            .await
            .unwrap();
        backend.evict("k");
        let tracing = tracing::subscriber::set_default(panicking_subscriber());
        assert_eq!(guard.lost().await, LossReason::Absent);
        drop(guard);
        drop(tracing);
    });
}

#[test]
fn a_panic_in_a_subscriber_loses_no_lock() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    in_paused_time(async {
        let backend = Scripted::honest();
        let locks = Locks::new(backend.clone()).with_ttl(TTL);
        let mut guards = Vec::new();
        for n in 0..20 {
            guards.push(locks.lock(format!("k{n}")).acquire().await.unwrap());
        }
        let tracing = tracing::subscriber::set_default(panicking_subscriber());
        sleep(10 * TTL).await;
        assert!(guards.iter().all(LockGuard::is_held));
        guards.clear();
        sleep(TTL).await;
        assert!(backend.entries().is_empty());
        drop(tracing);
    });
}

#[tokio::test(start_paused = true)]
async fn an_observed_backend_reports_every_call() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let seen: Arc<Mutex<Vec<(&'static str, &'static str)>>> = Arc::default();
    let observer = {
        let seen = Arc::clone(&seen);
        move |call: &BackendCall<'_>| {
            assert!(call.took < Duration::from_secs(1));
            seen.lock().unwrap().push((call.method, call.outcome));
            panic!("an observer panics");
        }
    };
    let backend = MemoryBackend::new();
    let observed: Arc<dyn LockBackend> = Arc::new(Observed::new(backend.clone(), observer));
    let locks = Locks::from_arc(Arc::clone(&observed)).with_ttl(TTL);
    let lock = locks.lock("k");
    let guard = lock.acquire().await.unwrap();
    // With the same `Locks`, it would be busy without a call.
    let other = Locks::from_arc(observed).lock("k");
    other.try_acquire().await.unwrap_err();
    lock.status().await.unwrap().unwrap();
    sleep(TTL).await;
    assert!(guard.is_held());
    guard.release().await.unwrap();
    assert!(lock.status().await.unwrap().is_none());
    let seen = seen.lock().unwrap();
    for expected in [
        ("try_acquire", "granted"),
        ("try_acquire", "busy"),
        ("inspect", "held"),
        ("renew", "held"),
        ("release", "held"),
        ("inspect", "free"),
    ] {
        assert!(seen.contains(&expected), "no {expected:?} in {seen:?}");
    }
}
