//! The FIFO queue.

use futures_util::FutureExt as _;
use lock_core::backend::UNLIMITED;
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

/// Versions without the queue behave in the same way.
#[tokio::test]
async fn a_client_outside_the_queue_does_not_starve() {
    need_etcd!();
    let outside = lock_core::Locks::new(connect(&url()).await.without_wakeups()).with_wait(BOUND);
    let mut queued = contend("claimed", |lock| lock).await;
    drop(outside.lock("claimed").acquire().await.unwrap());
    assert!(queued.try_join_next().is_none());
}

#[tokio::test]
async fn a_client_outside_the_queue_can_overtake_each_waiter_once() {
    need_etcd!();
    let (client, outside) = (
        connect(&url()).await,
        connect(&url()).await.without_wakeups(),
    );
    for limit in [1, 2, UNLIMITED] {
        let (name, stranger) = (format!("overtaken-{limit}"), owner());
        let key = key(&name);
        let mut holder = take(&client, &key, LASTING).await;
        let places = [enqueue(&client, &key).await, enqueue(&client, &key).await];
        let overtake = AcquireRequest::new(&key, &stranger, LASTING).with_at_most(limit);
        for place in &places {
            let next = owner();
            let request = AcquireRequest::new(&key, &next, LASTING).with_place(Some(place));
            assert!(!is_granted(&client, request).await);
            client.release(&key, &holder).await.unwrap();
            // df5f7b8 needs an empty directory.
            assert_eq!(keys_in(&format!("/queue/{name}/")), [""; 0]);
            assert!(is_granted(&outside, overtake).await);
            assert!(!is_granted(&client, request).await);
            outside.release(&key, &stranger).await.unwrap();
            assert!(!is_granted(&outside, overtake).await);
            assert!(is_granted(&client, request).await);
            holder = next;
        }
        assert_eq!(keys_in(&format!("/queue/{name}")).len(), 1);
    }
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
    let values = SHARED.cli(&["get", "--prefix", "/queue/woken%queue/"]);
    assert!(values.contains("fencelock waiter=") && values.contains(" limit=1 barrier=false"));
    client.release(&key, &holder).await.unwrap();
    timeout(BOUND, waiters[0].0.notified()).await.unwrap();
    assert!(!is_granted(&client, request.with_place(Some(&waiters[2].1))).await);
    assert!(waiters[2].0.notified().now_or_never().is_none());
    wakeups.leave(&key, &waiters[0].1).await.unwrap();
    timeout(BOUND, waiters[2].0.notified()).await.unwrap();
    assert!(is_granted(&client, request.with_place(Some(&waiters[2].1))).await);
    assert_eq!(keys_in("/queue/woken"), ["/queue/woken/fencelock-0"]);
}

/// The revisions in which the keys of the waiters for `name` were created, the oldest first.
fn positions(name: &str) -> Vec<String> {
    let queue = format!("/queue/{name}%queue/");
    let fields = SHARED.cli(&["get", "--prefix", "--sort-by=CREATE", "-w=fields", &queue]);
    let lines = fields.lines().filter(|it| it.contains("CreateRevision"));
    lines.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_waiter_keeps_the_position_at_which_it_has_entered() {
    need_etcd!();
    for round_trip in [450, 900] {
        let (name, proxy) = (format!("far-{round_trip}"), TcpProxy::start(SHARED.port()));
        let _holder = take(&connect(&url()).await, &key(&name), LASTING).await;
        let far = locks(&format!("etcd://{}/queue/", proxy.address())).await;
        proxy.set_delay(SECOND * round_trip / 2000);
        let (lock, mut waits) = (far.lock(name.as_str()), JoinSet::new());
        waits.spawn(async move { lock.acquire().await });
        eventually("it has entered", async || positions(&name).len() == 1).await;
        let entered = positions(&name);
        sleep(10 * SECOND).await;
        assert_eq!(positions(&name), entered, "at {round_trip} ms");
    }
}

#[tokio::test]
async fn a_repeated_subscription_does_not_enter_again() {
    need_etcd!();
    let (client, key) = (connect(&url()).await, key("again"));
    let _holder = take(&client, &key, LASTING).await;
    let (place, wakeups) = (enqueue(&client, &key).await, client.wakeups().unwrap());
    let entered = positions("again");
    drop(wakeups.subscribe(&key, Some(&place)).await.unwrap());
    assert_eq!(positions("again"), entered);
}

fn leases_of(prefix: &str) -> Vec<String> {
    leases_in(&SHARED.cli(&["get", "--prefix", "-w=fields", prefix]))
}

/// The waiter for `other` keeps the lease of all waiters of `process` alive.
async fn with_a_shared_lease(folder: &str) -> (lock_core::Locks, JoinSet<()>) {
    let url = format!("{}/{folder}/", SHARED.url());
    take(&connect(&url).await, &key("other"), LASTING).await;
    let (process, mut waits) = (locks(&url).await.with_wait(LASTING), JoinSet::new());
    let other = process.lock("other");
    waits.spawn(async move { drop(other.acquire().await) });
    let queue = format!("/{folder}/other%queue/");
    eventually("it has entered", async || keys_in(&queue).len() == 1).await;
    (process, waits)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_is_not_polled_leaves_although_its_lease_lives_on() {
    need_etcd!();
    let (process, _waits) = with_a_shared_lease("unpolled").await;
    let rival = locks(&format!("{}/unpolled/", SHARED.url()))
        .await
        .lock("k");
    let (holder, lock) = (rival.acquire().await.unwrap(), process.lock("k"));
    let mut abandoned = Box::pin(lock.acquire());
    while keys_in("/unpolled/k%queue/").is_empty() {
        timeout(SECOND / 2, &mut abandoned).await.unwrap_err();
    }
    holder.release().await.unwrap();
    drop(rival.acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_no_waiter_owns_is_deleted_from_a_shared_lease() {
    need_etcd!();
    let (process, _waits) = with_a_shared_lease("stray").await;
    let rival = locks(&format!("{}/stray/", SHARED.url())).await.lock("k");
    let _holder = rival.acquire().await.unwrap();
    let wait = process.lock("k").with_wait(2 * SECOND);
    assert!(wait.acquire().await.unwrap_err().is_busy());
    eventually("it has left", async || {
        keys_in("/stray/k%queue/").is_empty()
    })
    .await;
    // This is what a late copy of its request to enter does.
    let lease = leases_of("/stray/other%queue/").remove(0);
    let (key, value) = (
        format!("/stray/k%queue/{lease}"),
        "fencelock waiter=1 limit=1 barrier=false",
    );
    SHARED.cli(&["put", "--lease", &lease, &key, value]);
    eventually("it is deleted", async || keys_in(&key).is_empty()).await;
    assert_eq!(leases_of("/stray/other%queue/"), [lease]);
}
