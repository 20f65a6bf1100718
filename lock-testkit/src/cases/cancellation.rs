//! Futures that are dropped at any of their await points: nothing is left behind, and an operation
//! that has begun is finished.
//!
//! Each case drops a future at each of its await points in turn. The client's calls are slowed
//! down, so that there are such points with every store.

use std::assert_matches;
use std::cell::RefCell;
use std::sync::Arc;

use lock_core::{LockBackend, LockError, LockGuard, LockKey, Moment, Ownership, RetryPolicy};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{
    ANSWER, BOUND, HOLD, LEASE, MILLISECOND, TERM, assert_lasts, assert_outlives, beside,
    comes_free, distant_locks, eager, eventually, hold, key, owner, refused, release, take,
    unrenewed,
};
use crate::checks::leak::LeakCheck;
use crate::checks::sweep::cancel_sweep;
use crate::fixture::Fixture;

/// The keys of a sweep. Each cut uses a new one, so that it does not wait for the entry of the cut
/// before.
struct Keys<'a, F: Fixture> {
    fixture: &'a F,
    oracle: F::Backend,
    used: RefCell<Vec<LockKey>>,
}

impl<'a, F: Fixture> Keys<'a, F> {
    async fn new(fixture: &'a F) -> Self {
        Self {
            fixture,
            oracle: fixture.client().await,
            used: RefCell::default(),
        }
    }

    fn next(&self) -> LockKey {
        let key = key(self.fixture, "k");
        self.used.borrow_mut().push(key.clone());
        key
    }

    /// Waits until the key of the latest cut is free.
    async fn comes_free(&self) {
        let key = self.used.borrow().last().cloned();
        comes_free(&self.oracle, &key.expect("a cut has a key")).await;
    }

    /// Waits until all keys are free, also of requests that arrived late. Then takes each of them.
    async fn are_usable(self) {
        sleep(50 * MILLISECOND).await;
        for key in self.used.take() {
            comes_free(&self.oracle, &key).await;
            take(self.fixture, &self.oracle, &key, &owner(), HOLD).await;
        }
    }
}

/// Repeats `sweep` until it makes at least `least` cuts. In real time, a busy machine may be so
/// late that a wait is over before it begins. That makes two cuts less.
async fn with_cuts(least: usize, mut sweep: impl AsyncFnMut() -> usize) {
    let mut cuts = 0;
    for _ in 0..10 {
        cuts = sweep().await;
        if cuts >= least {
            return;
        }
    }
    panic!("{cuts} cuts instead of {least}");
}

/// Dropping `acquire` or `try_acquire` of a free lock at any await point leaves no entry behind.
pub async fn a_cancelled_acquire_of_a_free_lock_leaves_nothing_behind<F: Fixture>(fixture: F) {
    let (client, locks) = distant_locks(&fixture).await;
    let locks = locks.with_op_timeout(ANSWER);
    for once in [false, true] {
        let keys = Keys::new(&fixture).await;
        let acquire = |_| {
            let lock = locks.lock(keys.next().name());
            async move {
                let guard = if once {
                    lock.try_acquire().await
                } else {
                    lock.acquire().await
                };
                drop(guard.expect("the lock is free"));
            }
        };
        let sweep = async || cancel_sweep(&acquire, async |_| keys.comes_free().await).await;
        with_cuts(5, sweep).await;
        keys.are_usable().await;
    }
    assert_eq!(client.subscriptions(), 0);
}

/// Dropping a wait for a held lock at any await point leaves the holder its lock, and no
/// subscription behind.
pub async fn a_cancelled_wait_leaves_the_holder_alone<F: Fixture>(fixture: F) {
    let (client, locks) = distant_locks(&fixture).await;
    // If the last attempt gets no response, the error is not "busy".
    let locks = locks.with_op_timeout(ANSWER);
    let (oracle, key, holder) = (fixture.client().await, key(&fixture, "k"), owner());
    let asked = Moment::now();
    take(&fixture, &oracle, &key, &holder, HOLD).await;
    let lock = locks
        .lock(key.name())
        .with_retry(RetryPolicy::every(20 * MILLISECOND).give_up_after(60 * MILLISECOND));
    let acquire = |_| async {
        let error = lock.acquire().await.expect_err("the lock is held");
        assert!(error.is_busy(), "{error}");
    };
    let is_gone = async |_| {
        let gone = async || client.subscriptions() == 0;
        eventually("the subscription is gone", gone).await;
    };
    // On a busy machine, there is only one attempt. It can be cut on its way to the store, in the
    // store, and on its way back.
    with_cuts(3, async || cancel_sweep(acquire, is_gone).await).await;
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    assert_eq!(release(&oracle, &key, &holder).await, Ownership::Held);
    sleep(50 * MILLISECOND).await;
    comes_free(&oracle, &key).await;
}

/// Dropping a wait for a lock that is released meanwhile leaves nothing behind, even between the
/// grant and its receipt.
pub async fn a_cancelled_wait_for_a_lock_that_comes_free_leaves_nothing_behind<F: Fixture>(
    fixture: F,
) {
    let fixture = Arc::new(fixture);
    let ((client, locks), keys) = (distant_locks(&*fixture).await, Keys::new(&*fixture).await);
    let holder = Arc::new(fixture.client().await);
    let acquire = |_| {
        let (fixture, key, holder) = (Arc::clone(&fixture), keys.next(), Arc::clone(&holder));
        let lock = locks.lock(key.name());
        let lock = lock.with_retry(RetryPolicy::every(5 * MILLISECOND).give_up_after(BOUND));
        let (taken, is_taken) = oneshot::channel();
        // In a separate task, because the holder must not be dropped.
        Handle::current().spawn(async move {
            let me = owner();
            take(&*fixture, &*holder, &key, &me, HOLD).await;
            let _ = taken.send(());
            sleep(15 * MILLISECOND).await;
            release(&*holder, &key, &me).await;
        });
        async move {
            is_taken.await.expect("the lock was free");
            drop(lock.acquire().await.expect("the lock becomes free"));
        }
    };
    let sweep = async || cancel_sweep(&acquire, async |_| keys.comes_free().await).await;
    // On a busy machine, there is only one attempt.
    with_cuts(5, sweep).await;
    keys.are_usable().await;
    let gone = async || client.subscriptions() == 0;
    eventually("the subscriptions are gone", gone).await;
}

/// Dropping `extend` or `renew_for` at any await point keeps the lock. The guard's deadline is
/// never later than the expiry of the entry.
pub async fn a_cancelled_extension_leaves_a_deadline_that_is_safe<F: Fixture>(fixture: F) {
    let ((_client, locks), oracle) = (distant_locks(&fixture).await, fixture.client().await);
    for how in ["extend", "prolong", "shorten"] {
        // Each change uses a new guard. After a shortening with an unknown outcome, a guard cannot
        // be extended.
        let sweep = async || {
            let guard = hold(&unrenewed(&locks, &key(&fixture, "k"))).await;
            let change = |_| async {
                let changed = match how {
                    "extend" => guard.extend(HOLD).await,
                    "prolong" => guard.renew_for(2 * HOLD).await,
                    _ => guard.renew_for(guard.remaining() * 4 / 5).await,
                };
                changed.expect("the lock is held");
            };
            let cuts = cancel_sweep(change, async |_| {
                sleep(20 * MILLISECOND).await;
                assert!(guard.is_held(), "a dropped call loses no lock");
                assert_outlives(&fixture, &oracle, &guard).await;
            })
            .await;
            guard.release().await.expect("a release gets a response");
            cuts
        };
        // A task makes the call, and the caller waits once for it.
        with_cuts(3, sweep).await;
    }
}

/// A release that is dropped at any await point is finished in the background.
pub async fn a_cancelled_release_is_finished<F: Fixture>(fixture: F) {
    let ((_client, locks), keys) = (distant_locks(&fixture).await, Keys::new(&fixture).await);
    let locks = locks.with_op_timeout(ANSWER);
    let release = |_| {
        let lock = locks.lock(keys.next().name());
        async move {
            let guard = hold(&lock).await;
            guard.release().await.expect("a release gets a response");
        }
    };
    let sweep = async || cancel_sweep(&release, async |_| keys.comes_free().await).await;
    with_cuts(9, sweep).await;
    keys.are_usable().await;
}

/// Dropping `with` at any await point drops its body and releases the lock.
pub async fn cancelling_with_releases_the_lock<F: Fixture>(fixture: F) {
    let ((_client, locks), keys) = (distant_locks(&fixture).await, Keys::new(&fixture).await);
    let locks = locks.with_op_timeout(ANSWER);
    let with = |_| {
        let lock = locks.lock(keys.next().name());
        async move {
            let body = async |guard: &LockGuard| {
                for _ in 0..3 {
                    sleep(MILLISECOND).await;
                    guard.check()?;
                }
                Ok::<_, LockError>(())
            };
            lock.with(body).await.expect("the lock is free");
        }
    };
    let sweep = async || cancel_sweep(&with, async |_| keys.comes_free().await).await;
    with_cuts(15, sweep).await;
    keys.are_usable().await;
}

/// Dropping `into_ticket` or `resume` at any await point leaves the lock with the ticket, or
/// releases it.
pub async fn a_cancelled_hand_over_loses_nothing<F: Fixture>(fixture: F) {
    let ((_client, locks), keys) = (distant_locks(&fixture).await, Keys::new(&fixture).await);
    let locks = locks.with_op_timeout(ANSWER);
    let tickets = RefCell::new(None);
    let hand_off = |_| {
        let (lock, locks) = (locks.lock(keys.next().name()), locks.clone());
        let tickets = &tickets;
        async move {
            let guard = hold(&lock).await;
            let ticket = guard.into_ticket().await.expect("the lock is held");
            *tickets.borrow_mut() = Some(ticket.clone());
            drop(
                locks
                    .resume(&ticket)
                    .await
                    .expect("the lock belongs to the ticket"),
            );
        }
    };
    let comes_free = async |_| {
        if let Some(ticket) = tickets.take() {
            // The dropped `resume` may still be in progress. Then the ticket is already used, or
            // the lock is being released.
            match locks.resume(&ticket).await {
                Ok(guard) => drop(guard),
                Err(error) => {
                    assert_matches!(error, LockError::Lost { .. } | LockError::Busy { .. })
                }
            }
        }
        keys.comes_free().await;
    };
    with_cuts(9, async || cancel_sweep(&hand_off, comes_free).await).await;
    keys.are_usable().await;
}

/// Many `acquire` calls for one lock that are all dropped after a few milliseconds leave no entry,
/// no subscription and no task behind.
pub async fn a_storm_of_timeouts_leaves_nothing_behind<F: Fixture>(fixture: F) {
    let ((client, locks), oracle) = (distant_locks(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    // The task that renews locks ends at its next check, which is within a third of the ttl.
    let lock = locks.lock(key.name()).with_ttl(TERM).with_retry(eager());
    // Start the client's background tasks now, so that they do not count as leaks. The holder needs
    // other `Locks`, because a waiter behind a guard of the same `Locks` does not subscribe.
    let others = beside(&fixture, &client).lock(key.name());
    let held = others
        .with_ttl(LEASE)
        .acquire()
        .await
        .expect("the lock is free");
    let subscribed = async || client.subscriptions() > 0 || !client.capabilities().wakeups;
    // With a short ttl, the waiter would give up its subscription early, and try again only after
    // seconds.
    let waiter = unrenewed(&locks, &key);
    tokio::select! {
        biased;
        other = waiter.acquire() => panic!("the lock is held, and a waiter got {other:?}"),
        () = eventually("a waiter subscribes", subscribed) => {}
    }
    drop(held);
    comes_free(&oracle, &key).await;
    let leaks = LeakCheck::start();
    let mut storm = JoinSet::new();
    for task in 0..8_u32 {
        let lock = lock.clone();
        storm.spawn(async move {
            for round in 0..16 {
                let patience = MILLISECOND * ((5 * task + round) % 16);
                if let Ok(guard) = timeout(patience, lock.acquire()).await {
                    drop(guard.expect("the lock becomes free"));
                }
            }
        });
    }
    storm.join_all().await;
    comes_free(&oracle, &key).await;
    let gone = async || client.subscriptions() == 0;
    eventually("the subscriptions are gone", gone).await;
    leaks.assert_none(BOUND).await;
    // With the short ttl, it could expire before the next attempt.
    let last = hold(&waiter).await;
    assert!(last.is_held());
    refused(&oracle, &key, &owner()).await;
}
