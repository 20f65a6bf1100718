//! Runs the tests of a held lock again, with guards that got their lease by a hand-off in the same
//! process.

use std::time::{Duration, Instant};

use lock_core::{DistributedLock, LocalHandoff, LockGuard};
use lock_testkit::Scripted;

use crate::common::{OFFER, acquiring, lock, poll_once};

#[path = "held/mod.rs"]
mod held;

/// Takes a lock that is free, as the third holder in a row: the second one hands its lease off.
#[allow(clippy::disallowed_methods, reason = "real time alone")]
async fn take(backend: &Scripted, lock: &DistributedLock) -> LockGuard {
    backend.pass_straight(true);
    let lock = lock
        .clone()
        .with_local_handoff(LocalHandoff::at_most(9).within(Duration::from_secs(3600)));
    let owner = || {
        let entries = backend.entries();
        entries
            .get(lock.key().as_str())
            .map(|entry| entry.owner.clone())
    };
    loop {
        let first = lock.acquire().await.unwrap();
        // With two waiters in the queue, the next grant reserves fencing tokens for a hand-off.
        let (mut second, mut third) = (acquiring(&lock), acquiring(&lock));
        for waiting in [&mut second, &mut third] {
            poll_once(waiting).await;
        }
        first.release().await.unwrap();
        let second = second.await.unwrap();
        let (before, start) = (owner(), Instant::now());
        second.release().await.unwrap();
        let guard = third.await.unwrap();
        if owner() == before {
            backend.pass_straight(false);
            return guard;
        }
        // Only a test in real time may try again, after the machine has stalled.
        assert!(start.elapsed() >= OFFER, "one lease");
        guard.release().await.unwrap();
    }
}

/// Checks that the suites in `held` test a lease that was handed off, and not one that the store
/// granted.
#[tokio::test(start_paused = true)]
async fn the_suites_hold_a_lease_that_was_handed_off() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let guard = held::hold(&backend, "k", held::options(held::SECOND)).await;
    // The store knows the last token that it reserved for the lease. A guard that it granted itself
    // has exactly that token.
    let newest = lock.status().await.unwrap().unwrap().fencing;
    assert!(guard.fencing_token() < newest, "{guard:?} was granted");
}
