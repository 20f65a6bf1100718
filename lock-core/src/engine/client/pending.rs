//! Tracks the requests in flight that release a lock, or that give up a waiter's place in the
//! store's queue.
//!
//! `try_acquire` first waits for these requests for its key. Without that wait, a `try_acquire`
//! right after dropping a guard would find the lock still held by that guard. Likewise, a
//! `try_acquire` right after a cancelled `acquire` would find the cancelled waiter still ahead of
//! it in the store's queue.

use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;

use crate::runtime::mutex::lock;
use crate::runtime::timer;
use crate::telemetry::catch_panic;
use crate::types::key::{KeyHash, LockKey};

#[derive(Default)]
pub(crate) struct PendingReleases {
    in_flight: Mutex<ReleasesByKey>,
    /// The number of keys in `in_flight`. While it is zero, `is_pending` need not lock the mutex.
    keys: AtomicUsize,
    answered: Notify,
}

#[derive(Default)]
struct ReleasesByKey {
    /// The sequence numbers of each key's pending releases, in ascending order.
    numbers: HashMap<LockKey, VecDeque<u64>, KeyHash>,
    last: u64,
}

/// A release in flight. Drop it after the store has responded.
pub(crate) struct PendingRelease {
    releases: Arc<PendingReleases>,
    key: LockKey,
    number: u64,
}

impl PendingReleases {
    pub(crate) fn add(self: &Arc<Self>, key: &LockKey) -> PendingRelease {
        let mut in_flight = self.in_flight();
        let number = in_flight.last.wrapping_add(1);
        in_flight.last = number;
        let numbers = in_flight.numbers.entry(key.clone()).or_default();
        numbers.push_back(number);
        self.keys.store(in_flight.numbers.len(), Ordering::Relaxed);
        drop(in_flight);
        PendingRelease {
            releases: Arc::clone(self),
            key: key.clone(),
            number,
        }
    }

    pub(crate) fn is_pending(&self, key: &LockKey) -> bool {
        self.keys.load(Ordering::Relaxed) > 0 && self.in_flight().numbers.contains_key(key)
    }

    /// Waits at most `limit` for the releases of `key` that are in flight now. Releases that take
    /// longer are no longer tracked, so that later callers do not wait for them too. The
    /// application may have stopped polling such a release, so it may never finish.
    pub(crate) async fn answered(&self, key: &LockKey, limit: Duration) {
        let last = self.in_flight().last;
        let all_answered = pin!(async {
            loop {
                let mut answered = pin!(self.answered.notified());
                answered.as_mut().enable();
                if !self.is_pending_until(key, last) {
                    return;
                }
                answered.await;
            }
        });
        if timer::timeout(limit, all_answered).await.is_none() {
            self.update(key, |numbers| numbers.retain(|number| *number > last));
        }
    }

    fn is_pending_until(&self, key: &LockKey, last: u64) -> bool {
        let in_flight = self.in_flight();
        let numbers = in_flight.numbers.get(key);
        let oldest = numbers.and_then(VecDeque::front);
        oldest.is_some_and(|oldest| *oldest <= last)
    }

    fn update(&self, key: &LockKey, change: impl FnOnce(&mut VecDeque<u64>)) {
        let mut in_flight = self.in_flight();
        if let Some(numbers) = in_flight.numbers.get_mut(key) {
            change(numbers);
            if numbers.is_empty() {
                in_flight.numbers.remove(key);
            }
        }
        self.keys.store(in_flight.numbers.len(), Ordering::Relaxed);
        drop(in_flight);
        catch_panic(|| self.answered.notify_waiters());
    }

    fn in_flight(&self) -> MutexGuard<'_, ReleasesByKey> {
        lock(&self.in_flight)
    }
}

impl Drop for PendingRelease {
    fn drop(&mut self) {
        self.releases.update(&self.key, |numbers| {
            if let Ok(index) = numbers.binary_search(&self.number) {
                numbers.remove(index);
            }
        });
    }
}
