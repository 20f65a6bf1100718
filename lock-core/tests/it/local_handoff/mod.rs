//! Hand-offs between tasks of one process: when they happen, what the next holder gets, and that
//! nothing of the previous guards remains.

mod exceptions;
mod limits;
mod linger;
mod linger_endings;
mod offers;
mod pinned;
mod transfer;
mod validity;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::*;
use lock_core::{
    BackendError, Capabilities, DistributedLock, Fence, GuardPolicy, LocalHandoff, LockBackend,
    LockError, LockGuard, LockOptions, Locks, LossReason, Moment, RenewalPolicy,
};
use lock_testkit::{Effect, LeakCheck, Op, Scripted};
use tokio::runtime::Builder;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// A limit that no test reaches.
fn endless() -> LocalHandoff {
    LocalHandoff::at_most(1000).within(HOUR)
}

/// The lock, without a limit for hand-offs.
fn handing_off(backend: &Scripted) -> DistributedLock {
    lock(backend)
        .with_local_handoff(endless())
        .with_wait(24 * HOUR)
}

fn next(waiters: &mut Vec<Waiting>) -> Waiting {
    waiters.remove(0)
}

async fn granted(waiter: Waiting) -> LockGuard {
    soon("the next waiter", waiter).await.unwrap().unwrap()
}

fn token(guard: &LockGuard) -> u64 {
    guard.fencing_token().unwrap().get()
}

/// A guard that can be handed off, and `count` waiters behind it.
async fn queue_of(lock: &DistributedLock, count: usize) -> (LockGuard, Vec<Waiting>) {
    let first = lock.acquire().await.unwrap();
    let mut waiting = waiters(lock, count + 1).await;
    first.release().await.unwrap();
    let guard = granted(next(&mut waiting)).await;
    (guard, waiting)
}

/// A guard of `giver`, and behind it a waiter of `receiver`. The lease is handed off if their
/// options allow it.
async fn giver_and_receiver(
    giver: &DistributedLock,
    receiver: &DistributedLock,
) -> (LockGuard, Waiting) {
    let first = giver.acquire().await.unwrap();
    let giving = waiters(giver, 1).await.remove(0);
    let receiving = waiters(receiver, 1).await.remove(0);
    first.release().await.unwrap();
    (granted(giving).await, receiving)
}

/// A guard that can be handed off, and a waiter that runs only when the test polls it.
async fn with_idle_waiter(lock: &DistributedLock) -> (LockGuard, Acquiring) {
    let guard = with_spare_tokens(lock).await;
    let mut idle = acquiring(lock);
    poll_once(&mut idle).await;
    (guard, idle)
}

/// Another process gets the lock within `limit`, and releases it.
async fn assert_free_for_others(backend: &Scripted, limit: Duration) {
    let (guard, took) = timed(lock(backend).acquire()).await;
    assert!(took < limit, "{took:?}");
    guard.unwrap().release().await.unwrap();
}

/// A guard that can be handed off, without a waiter.
async fn with_spare_tokens(lock: &DistributedLock) -> LockGuard {
    let (guard, waiting) = queue_of(lock, 1).await;
    for waiting in waiting {
        waiting.abort();
        assert!(waiting.await.is_err());
    }
    guard
}

/// A backend on which leases can linger.
fn on_any_runtime() -> Scripted {
    let backend = Scripted::honest();
    let capabilities = backend.capabilities().with_any_runtime(true);
    backend.with_capabilities(capabilities)
}

/// A guard for which `lock` has waited while another process held the lock.
async fn contended(backend: &Scripted, lock: &DistributedLock) -> LockGuard {
    let other = locks(backend).lock("k").acquire().await.unwrap();
    let attempts = count(backend, Op::Acquire);
    let waiting = waiter(lock);
    // The second attempt follows the subscription.
    while count(backend, Op::Acquire) < attempts + 2 {
        sleep(MS).await;
    }
    other.release().await.unwrap();
    waiting.await.unwrap().unwrap()
}

/// The number of requests that acquire or release.
fn round_trips(backend: &Scripted) -> usize {
    count(backend, Op::Acquire) + count(backend, Op::Release)
}
