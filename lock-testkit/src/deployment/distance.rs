//! Waiters are served at any latency.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{LockBackend as _, LockKey, Locks};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::Servers;
use super::steps::*;
use crate::cases::steps::{BOUND, MILLISECOND, eventually_within, hold};
use crate::doubles::faulty::{Faulty, Op};
use crate::skip::not_applicable;

/// The time that data takes in each direction.
const NEAR: Duration = Duration::from_millis(5);
const FAR: Duration = Duration::from_millis(400);

/// Two waiters are 5 ms from the server, and two 400 ms. After a release, all get the lock, one at
/// a time.
pub async fn near_and_distant_waiters_are_all_served(servers: Servers) {
    serve(&servers, &[FAR, NEAR, FAR, NEAR]).await;
}

/// With [`Capabilities::order`](lock_core::Capabilities::order), a waiter that is 400 ms from the
/// server gets the lock before a later one that is 5 ms from it.
pub async fn a_distant_waiter_is_served_in_its_turn(servers: Servers) {
    if !servers.direct().await.capabilities().order {
        return not_applicable("the store has no order among waiters");
    }
    let served = serve(&servers, &[NEAR, FAR, NEAR]).await;
    assert_eq!(served, [0, 1, 2], "the waiters are not served in order");
}

/// Queues a waiter at each distance, and releases the lock. Returns the order of their grants.
async fn serve(servers: &Servers, distances: &[Duration]) -> Vec<usize> {
    let guard = hold(&new_lock(&locks(&servers.direct().await))).await;
    let (events, mut waiters) = (Arc::default(), Vec::new());
    for (number, distance) in distances.iter().enumerate() {
        waiters.push(start_waiter(servers, guard.key(), *distance, number, &events).await);
    }
    // A failed release is retried in the background.
    let _ = guard.release().await;
    let are_served = async || waiters.iter().all(JoinHandle::is_finished);
    eventually_within(RECOVERY, "all waiters are served", are_served).await;
    for waiter in waiters {
        waiter.await.expect("the waiter did not panic");
    }
    let events = events.lock().expect("the waiters did not panic");
    let served = events.chunks(2).map(|hold| {
        assert_eq!(hold[0], hold[1], "two waiters hold the lock: {events:?}");
        hold[0]
    });
    served.collect()
}

/// Starts a waiter with its own client, and returns when it is queued. The waiter adds its number
/// to `events` at the beginning and at the end of its hold.
async fn start_waiter(
    servers: &Servers,
    key: &LockKey,
    distance: Duration,
    number: usize,
    events: &Arc<Mutex<Vec<usize>>>,
) -> JoinHandle<()> {
    let (client, network) = servers.proxied().await;
    // A client's first attempt may only inspect the server, which would spoil the count below.
    let first = hold(&new_lock(&locks(&client))).await;
    first.release().await.expect("a release gets a response");
    network.each(|proxy| proxy.set_delay(distance));
    let (client, events) = (Faulty::around(client), Arc::clone(events));
    let lock = Locks::new(client.clone()).lock(key.name());
    let lock = lock.with_op_timeout(BOUND).with_wait(LASTING);
    let waiter = Handle::current().spawn(async move {
        let record = || events.lock().expect("no waiter panicked").push(number);
        let guard = hold(&lock).await;
        record();
        sleep(50 * MILLISECOND).await;
        record();
        guard.release().await.expect("a release gets a response");
        drop(network);
    });
    // It is queued when its second attempt has got a response. A third one follows only after that.
    eventually_within(RECOVERY, "the waiter is queued", async || {
        client.wake(key.as_str());
        client.calls_of(Op::Acquire).len() > 2 || waiter.is_finished()
    })
    .await;
    waiter
}
