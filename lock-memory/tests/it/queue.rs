//! Waiters are served in FIFO order, also if some of them are late, dead or gone. In virtual time.

use std::assert_matches;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, BackendError, FencingToken, LockBackend, LockKey, Moment, Owner,
    Ownership, Place, Wakeup, Wakeups,
};
use lock_memory::{MemoryBackend, lock_core};
use tokio::time::{sleep, timeout};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
pub(crate) const TTL: Duration = Duration::from_secs(30);

/// A client that sends each request for the lock "k" when the test says so.
pub(crate) struct Client {
    pub(crate) store: MemoryBackend,
    pub(crate) key: LockKey,
    pub(crate) owner: Owner,
    at_most: u32,
    place: Option<Place>,
    wakeup: Option<Box<dyn Wakeup>>,
}

impl Client {
    pub(crate) fn new(store: &MemoryBackend, at_most: u32) -> Self {
        Self {
            store: store.client(),
            key: LockKey::new("k").unwrap(),
            owner: Owner::fresh(None).unwrap(),
            at_most,
            place: None,
            wakeup: None,
        }
    }

    /// Sends one attempt with a new owner. Returns the fencing token of the grant.
    pub(crate) async fn attempt(&mut self) -> Option<FencingToken> {
        self.owner = Owner::fresh(None).unwrap();
        let request = AcquireRequest::new(&self.key, &self.owner, TTL)
            .with_at_most(self.at_most)
            .with_place(self.place.as_ref());
        let answer = self.store.try_acquire(request).await.unwrap();
        match answer {
            Attempt::Granted(grant) => {
                (self.place, self.wakeup) = (None, None);
                Some(grant.fencing.unwrap().last())
            }
            Attempt::Busy(busy) => {
                self.place = busy.place;
                None
            }
        }
    }

    /// Enters the queue, as a waiter of lock-core does.
    pub(crate) async fn wait(&mut self) {
        assert!(self.attempt().await.is_none());
        let wakeup = self.store.subscribe(&self.key, self.place.as_ref()).await;
        self.wakeup = Some(wakeup.unwrap());
        assert!(self.attempt().await.is_none());
    }

    pub(crate) async fn is_woken(&mut self) -> bool {
        is_woken(self.wakeup.as_mut().unwrap()).await
    }

    pub(crate) async fn leave(&self) {
        let place = self.place.as_ref().unwrap();
        self.store.leave(&self.key, place).await.unwrap();
    }

    pub(crate) async fn release(&self) {
        let answer = self.store.release(&self.key, &self.owner).await;
        assert_eq!(answer.unwrap(), Ownership::Held);
    }
}

async fn is_woken(wakeup: &mut Box<dyn Wakeup>) -> bool {
    timeout(MS, wakeup.notified()).await.is_ok()
}

/// A store with a holder of the lock "k".
pub(crate) async fn held(at_most: u32) -> (MemoryBackend, Client) {
    let store = MemoryBackend::new();
    let mut holder = Client::new(&store, at_most);
    assert!(holder.attempt().await.is_some());
    (store, holder)
}

#[tokio::test(start_paused = true)]
async fn waiters_are_woken_and_served_in_the_order_of_their_first_attempts() {
    let (store, holder) = held(1).await;
    let mut waiters = [(); 4].map(|()| Client::new(&store, 1));
    // The first one enters the queue last.
    assert!(waiters[0].attempt().await.is_none());
    for n in [1, 2, 3, 0] {
        waiters[n].wait().await;
    }
    let mut without_place = store.subscribe(&holder.key, None).await.unwrap();
    holder.release().await;
    for next in 0..4 {
        for later in &mut waiters[next + 1..] {
            assert!(!later.is_woken().await);
            assert!(later.attempt().await.is_none());
        }
        assert!(is_woken(&mut without_place).await, "by every release");
        assert!(waiters[next].is_woken().await);
        assert!(waiters[next].attempt().await.is_some());
        waiters[next].release().await;
    }
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_comes_after_the_waiters_and_gets_no_place() {
    let (store, holder) = held(1).await;
    let mut waiter = Client::new(&store, 1);
    waiter.wait().await;
    let owner = Owner::fresh(None).unwrap();
    let single = AcquireRequest::new(&holder.key, &owner, TTL).without_waiting();
    for is_held in [true, false] {
        if !is_held {
            holder.release().await;
        }
        let Attempt::Busy(busy) = store.try_acquire(single).await.unwrap() else {
            panic!("a waiter came first");
        };
        assert_eq!((busy.place, busy.recheck), (None, None));
        assert_eq!(busy.holder.remaining.is_some(), is_held);
    }
    waiter.leave().await;
    let answer = store.try_acquire(single).await.unwrap();
    assert_matches!(answer, Attempt::Granted(_));
}

#[tokio::test(start_paused = true)]
async fn a_first_attempt_without_a_second_one_delays_no_other_client() {
    let (store, holder) = held(1).await;
    assert!(Client::new(&store, 1).attempt().await.is_none());
    holder.release().await;
    assert!(Client::new(&store, 1).attempt().await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_woken_waiter_that_does_not_come_is_skipped_after_three_seconds() {
    let (store, holder) = held(1).await;
    let [mut late, mut next, mut last] = [(); 3].map(|()| Client::new(&store, 1));
    late.wait().await;
    next.wait().await;
    holder.release().await;
    sleep(2990 * MS).await;
    assert!(next.attempt().await.is_none());
    sleep(15 * MS).await;
    assert!(next.attempt().await.is_some());

    // It returns to its place.
    last.wait().await;
    assert!(late.attempt().await.is_none());
    next.release().await;
    assert!(last.attempt().await.is_none());
    assert!(late.attempt().await.is_some());
}

#[tokio::test(start_paused = true)]
async fn dead_waiters_delay_the_others_by_three_seconds_together() {
    let (store, holder) = held(1).await;
    let mut dead = Vec::new();
    for _ in 0..100 {
        let mut waiter = Client::new(&store, 1);
        waiter.wait().await;
        dead.push(waiter);
    }
    let mut living = Client::new(&store, 1);
    living.wait().await;
    let start = Moment::now();
    holder.release().await;
    while living.attempt().await.is_none() {
        sleep(10 * MS).await;
    }
    let took = start.elapsed();
    assert!(took <= 3 * SECOND + 20 * MS, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_goes_passes_its_wakeup_on() {
    for leaves in [true, false] {
        let (store, holder) = held(1).await;
        let [mut first, mut second] = [(); 2].map(|()| Client::new(&store, 1));
        first.wait().await;
        second.wait().await;
        holder.release().await;
        assert!(!second.is_woken().await);
        if leaves {
            first.leave().await;
        } else {
            drop(first);
        }
        assert!(second.is_woken().await);
        assert!(second.attempt().await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_finds_the_entry_expired_wakes_the_first_waiter() {
    let (store, _holder) = held(1).await;
    let mut waiter = Client::new(&store, 1);
    waiter.wait().await;
    assert!(store.expire("k"));
    assert!(!waiter.is_woken().await, "no request has noticed it");
    assert!(Client::new(&store, 1).attempt().await.is_none());
    assert!(waiter.is_woken().await);
    assert!(waiter.attempt().await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_partition_delays_the_wakeup_of_a_place() {
    let (store, holder) = held(1).await;
    let mut waiter = Client::new(&store, 1);
    waiter.wait().await;
    waiter.store.partition();
    holder.release().await;
    assert!(!waiter.is_woken().await);
    waiter.store.heal();
    assert!(waiter.is_woken().await);
}

#[tokio::test(start_paused = true)]
async fn leaving_the_queue_uses_up_no_injected_fault() {
    let (store, _holder) = held(1).await;
    let mut waiter = Client::new(&store, 1);
    waiter.wait().await;
    waiter.store.fail_next(BackendError::transient("down"));
    waiter.leave().await;
    assert!(waiter.store.inspect(&waiter.key).await.is_err());
}
