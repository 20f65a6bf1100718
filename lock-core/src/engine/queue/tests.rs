//! Tests that queues exist only while they are used, and keep their order. A plain struct stands in
//! for the lease.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

struct TestLease {
    deadline: Deadline,
    /// How often the queue has returned this lease.
    returned: AtomicUsize,
}

impl TestLease {
    fn new(ttl: Duration) -> Arc<Self> {
        Arc::new(Self {
            deadline: Moment::now().after(ttl),
            returned: AtomicUsize::new(0),
        })
    }

    fn times_returned(&self) -> usize {
        self.returned.load(Ordering::SeqCst)
    }
}

impl Holding for TestLease {
    fn deadline(&self) -> Deadline {
        self.deadline
    }

    fn describe(&self) -> Option<Holder> {
        let left = self.deadline.left(&Moment::now());
        (!left.is_zero()).then(Holder::new)
    }

    fn returned(self: &Arc<Self>, position: Option<HeadPosition<Self>>) {
        self.returned.fetch_add(1, Ordering::SeqCst);
        drop(position);
    }

    fn waiter_arrived(self: &Arc<Self>) {}
}

type Queues = Arc<WaitQueues<TestLease>>;
type Head = QueueHead<TestLease>;
type Queued = QueuedWaiter<TestLease>;

fn queues() -> Queues {
    WaitQueues::new(false, true)
}

fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

fn requirements() -> HandoffRequirements {
    HandoffRequirements {
        ttl: SECOND,
        label: None,
        at_most: 1,
        handoff: LocalHandoff::never(),
    }
}

fn enter(queues: &Queues, key: &LockKey) -> Entered<TestLease> {
    queues.enter_or_enqueue(key, Moment::now(), SECOND, requirements())
}

fn head(queues: &Queues, key: &LockKey) -> Head {
    match enter(queues, key) {
        Entered::Head(head) => head,
        Entered::Waiter(_) => panic!("the queue has a head already"),
    }
}

fn waiter(queues: &Queues, key: &LockKey) -> Queued {
    match enter(queues, key) {
        Entered::Waiter(waiter) => waiter,
        Entered::Head(_) => panic!("the queue has no head"),
    }
}

/// Polls the waiter once.
fn poll(waiter: &mut Queued) -> Option<Head> {
    let mut offered = pin!(waiter.offered());
    match offered
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
    {
        Poll::Ready(head) => head,
        Poll::Pending => None,
    }
}

fn count(queues: &Queues) -> usize {
    let shards = queues.shards.iter();
    shards.map(|shard| shard.lock().unwrap().queues.len()).sum()
}

#[test]
fn a_queue_exists_while_it_has_a_head_or_a_waiter() {
    let queues = queues();
    let key = key("k");
    // Every order in which a head and two waiters can leave.
    for order in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        let mut head = Some(head(&queues, &key));
        let mut waiters = [Some(waiter(&queues, &key)), Some(waiter(&queues, &key))];
        for leaving in order {
            assert_eq!(count(&queues), 1, "{order:?}");
            match leaving {
                0 => head = None,
                n => waiters[n - 1] = None,
            }
        }
        assert_eq!(count(&queues), 0, "{order:?}");
        assert!(head.is_none());
    }
}

#[test]
fn waiters_become_the_head_in_order() {
    let queues = queues();
    let key = key("k");
    let first = head(&queues, &key);
    let mut waiters: Vec<_> = (0..5).map(|_| waiter(&queues, &key)).collect();
    assert!(poll(&mut waiters[0]).is_none());
    drop(first);
    for n in 0..5 {
        for later in &mut waiters[n + 1..] {
            assert!(poll(later).is_none());
        }
        drop(poll(&mut waiters[n]).expect("an offer"));
    }
    assert_eq!(count(&queues), 0);
}

#[tokio::test(start_paused = true)]
async fn a_head_that_was_overtaken_has_no_effect() {
    let queues = queues();
    let key = key("k");
    let slow = head(&queues, &key);
    let mut next = waiter(&queues, &key);
    assert!(matches!(
        next.check(Moment::now(), None),
        QueueCheck::CheckAgainIn(_)
    ));
    tokio::time::sleep(SECOND + OFFER_TIMEOUT).await;
    let QueueCheck::Promoted(next) = next.check(Moment::now(), None) else {
        panic!("the head is overdue")
    };
    assert!(!slow.heartbeat(Moment::now(), SECOND, false));
    slow.publish(AttemptFailure::busy(Moment::now()));
    // The overtaken head returns to the queue ahead of waiters that came later.
    let mut last = waiter(&queues, &key);
    let Entered::Waiter(mut slow) = slow.requeue(SECOND, requirements()) else {
        panic!("two heads")
    };
    drop(next);
    assert!(poll(&mut last).is_none());
    drop(poll(&mut slow).expect("an offer"));
    drop(poll(&mut last).expect("an offer"));
    assert_eq!(count(&queues), 0);
}

#[tokio::test(start_paused = true)]
async fn an_overtaken_head_can_start_a_new_queue() {
    let queues = queues();
    let key = key("k");
    let slow = head(&queues, &key);
    tokio::time::sleep(SECOND + OFFER_TIMEOUT).await;
    let Ok(next) = queues.try_enter(&key, Moment::now(), SECOND) else {
        panic!("the head is overdue")
    };
    drop(next);
    assert_eq!(count(&queues), 0);
    let again = slow.requeue(SECOND, requirements());
    assert!(matches!(again, Entered::Head(_)));
    drop(again);
    assert_eq!(count(&queues), 0);
}

#[test]
fn a_head_can_give_its_position_up_and_wait_again() {
    let queues = queues();
    let key = key("k");
    let first = head(&queues, &key);
    let mut second = waiter(&queues, &key);
    let Entered::Waiter(mut first) = first.requeue(SECOND, requirements()) else {
        panic!("two heads")
    };
    assert!(poll(&mut second).is_none(), "it came later");
    drop(poll(&mut first).expect("an offer"));
    drop(poll(&mut second).expect("an offer"));
}

#[test]
fn a_valid_holder_makes_attempts_of_the_process_fail() {
    let queues = queues();
    let key = key("k");
    let lease = TestLease::new(60 * SECOND);
    let generation = head(&queues, &key).attach_lease(&lease);
    let Err(EnterError::Busy(failure)) = queues.try_enter(&key, Moment::now(), SECOND) else {
        panic!("the lock is held")
    };
    let error = failure.into_error(&key).to_string();
    assert!(error.contains("held by this process"), "{error}");
    drop(HeadPosition::restore(&queues, &key, generation));
    assert!(queues.try_enter(&key, Moment::now(), SECOND).is_ok());
}

#[test]
fn an_offered_lease_is_accepted_or_returned_once() {
    let queues = queues();
    let key = key("k");
    for accepts in [true, false] {
        let lease = TestLease::new(SECOND);
        let generation = head(&queues, &key).attach_lease(&lease);
        let offer = |accept| queues.offer(&key, generation, &lease, Moment::now(), |_| accept);
        assert!(offer(true).is_none(), "there is no waiter");
        let mut next = waiter(&queues, &key);
        assert!(offer(false).is_none(), "its requirements differ");
        offer(true).expect("an offer").run();
        assert!(offer(true).is_none(), "the position has changed hands");
        if accepts {
            let mut head = poll(&mut next).expect("an offer");
            assert!(head.lease.take().is_some() && !head.took_over);
        } else {
            drop(next);
        }
        assert_eq!(lease.times_returned(), usize::from(!accepts));
        assert_eq!(count(&queues), 0);
    }
}

#[test]
fn a_withdrawn_offer_returns_the_lease() {
    let queues = queues();
    let key = key("k");
    let lease = TestLease::new(SECOND);
    let generation = head(&queues, &key).attach_lease(&lease);
    assert!(!queues.withdraw_offer(&key, &lease));
    let mut next = waiter(&queues, &key);
    let offer = queues.offer(&key, generation, &lease, Moment::now(), |_| true);
    offer.expect("an offer").run();
    assert!(queues.withdraw_offer(&key, &lease));
    assert_eq!(lease.times_returned(), 1);
    let head = poll(&mut next).expect("an offer without a lease");
    assert!(head.lease.is_none());
}

#[test]
fn closing_wakes_all_waiters() {
    let queues = queues();
    let key = key("k");
    let _head = head(&queues, &key);
    let mut waiter = waiter(&queues, &key);
    queues.close();
    let mut offered = pin!(waiter.offered());
    let polled = offered
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(polled, Poll::Ready(None)));
}

#[test]
fn keys_are_spread_over_the_shards() {
    let queues = queues();
    let heads: Vec<_> = (0..1000)
        .map(|n| head(&queues, &key(&format!("order:{n}"))))
        .collect();
    let largest = queues
        .shards
        .iter()
        .map(|shard| shard.lock().unwrap().queues.len())
        .max();
    assert!(largest.unwrap() < 3 * 1000 / SHARDS);
    drop(heads);
    assert_eq!(count(&queues), 0);
}
