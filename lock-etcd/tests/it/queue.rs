//! The FIFO queue.

use futures_util::FutureExt as _;
use lock_core::{AcquireRequest, Attempt, DistributedLock, LockBackend as _};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::*;

fn url() -> String {
    format!("{}/queue/", SHARED.url())
}

/// Four processes hold the lock again and again.
async fn contend(name: &str, kind: fn(DistributedLock) -> DistributedLock) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let lock = kind(locks(&url()).await.lock(name));
        tasks.spawn(async move {
            loop {
                let guard = lock.acquire().await.unwrap();
                sleep(SECOND / 100).await;
                guard.release().await.unwrap();
            }
        });
    }
    sleep(SECOND / 5).await;
    tasks
}

#[tokio::test]
async fn a_distant_reader_and_a_writer_get_their_turns_beside_nearby_readers() {
    need_etcd!();
    let mut nearby = contend("read", DistributedLock::shared).await;
    let proxy = TcpProxy::start(SHARED.port());
    proxy.set_delay(SECOND / 25);
    let far = locks(&format!("etcd://{}/queue/", proxy.address()))
        .await
        .lock("read");
    let reader = far.clone().shared();
    for _ in 0..3 {
        reader.try_acquire().await.unwrap().release().await.unwrap();
        far.acquire().await.unwrap().release().await.unwrap();
        reader.acquire().await.unwrap().release().await.unwrap();
    }
    assert!(nearby.try_join_next().is_none());
}

/// Versions without the queue claim their turn in the same way.
#[tokio::test]
async fn a_client_outside_the_queue_does_not_starve() {
    need_etcd!();
    let mut queued = contend("claimed", |lock| lock).await;
    let outside = lock_core::Locks::new(connect(&url()).await.without_wakeups()).with_wait(BOUND);
    drop(outside.lock("claimed").acquire().await.unwrap());
    assert!(queued.try_join_next().is_none());
}

#[tokio::test]
async fn a_release_wakes_only_the_first_waiter_and_a_dead_one_is_skipped() {
    need_etcd!();
    let (client, key, next) = (connect(&url()).await, key("woken"), owner());
    let (holder, wakeups) = (
        take(&client, &key, LASTING).await,
        client.wakeups().unwrap(),
    );
    let (mut waiters, mut request) = (Vec::new(), AcquireRequest::new(&key, &next, LASTING));
    for silence in [LASTING, 2 * SECOND, LASTING] {
        request.max_silence = silence;
        let Attempt::Busy(busy) = client.try_acquire(request).await.unwrap() else {
            panic!("the lock has two holders");
        };
        let place = busy.place.unwrap();
        waiters.push((wakeups.subscribe(&key, Some(&place)).await.unwrap(), place));
    }
    let values = SHARED.cli(&["get", "--prefix", "/queue/woken/"]);
    assert!(values.contains("fencelock waiter=") && values.contains(" limit=1 barrier=false"));
    client.release(&key, &holder).await.unwrap();
    timeout(BOUND, waiters[0].0.notified()).await.unwrap();
    assert!(!is_granted(&client, request.with_place(Some(&waiters[2].1))).await);
    assert!(waiters[2].0.notified().now_or_never().is_none());
    wakeups.leave(&key, &waiters[0].1).await.unwrap();
    timeout(BOUND, waiters[2].0.notified()).await.unwrap();
    assert!(is_granted(&client, request.with_place(Some(&waiters[2].1))).await);
    assert_eq!(keys_in("/queue/woken/"), ["/queue/woken/fencelock-0"]);
}
