//! Which waiters a release wakes.

use futures_util::future::join_all;

use super::*;

#[tokio::test]
async fn a_waiter_that_gives_up_passes_its_wakeup_on() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    let first = Waiter::enter(&holder, &key).await;
    let mut next = Waiter::enter(&backend, &key).await;
    holder.release(&key, &mine).await.unwrap();
    first.leave().await;
    next.take_turn().await;
}

/// The server sees the subscription of their process, and expects each of them to be woken.
#[tokio::test]
async fn waiters_of_one_lock_subscribe_beyond_the_limit() {
    let (server, holder, _) = start().await;
    let limited = unpaused(Backend::builder(server.url())).with_subscriptions_at_most(2);
    let backend = limited.connect().await.unwrap();
    let key = key("k");
    take(&holder, &key, &owner()).await;
    join_all([(); 10].map(|()| Waiter::enter(&backend, &key))).await;
}

/// The response to the attempt can arrive after the wake-up.
#[tokio::test]
async fn a_wakeup_before_the_waiter_has_subscribed_counts() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    unless_stalled(async || {
        // Its subscription stays for the next waiter.
        Waiter::enter(&backend, &key).await.leave().await;
        let answer = busy(attempt(&backend, &key, &owner()).await);
        holder.release(&key, &mine).await.unwrap();
        sleep(50 * MS).await;
        let wakeups = backend.wakeups().unwrap();
        let subscribed = wakeups.subscribe(&key, answer.place.as_ref()).await;
        let mut wakeup = subscribed.unwrap();
        in_time(answer.listening, "the subscription has ended")?;
        let woken = timeout(SECOND, wakeup.notified()).await;
        in_time(woken.is_ok(), "there is no wake-up")
    })
    .await;
}

/// Older versions, and waiters that the server cannot store.
#[tokio::test]
async fn a_waiter_without_a_place_hears_of_a_release_although_others_are_queued() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    let mut without_place = subscribe(&backend, &key).await;
    let _queued = Waiter::enter(&backend, &key).await;
    let _ = without_place.notified().now_or_never();
    holder.release(&key, &mine).await.unwrap();
    soon("a wake-up", without_place.notified()).await;
}

#[tokio::test]
async fn waiters_without_a_place_are_told_again_after_a_time_that_grows_with_the_queue() {
    let (server, holder, backend) = start().await;
    let now = || {
        let time = "local time = redis.call('TIME') return time[1] * 1000 + time[2] / 1000";
        server.cli(&["EVAL", time, "0"]).integer()
    };
    for (waiters, expected) in [(1, 130), (10, 400), (40, 1000)] {
        let (key, mine) = (key(&format!("k{waiters}")), owner());
        take(&holder, &key, &mine).await;
        let _queue = join_all((0..waiters).map(|_| Waiter::enter(&backend, &key))).await;
        let before = now();
        holder.release(&key, &mine).await.unwrap();
        let queue = format!("{{k{waiters}}}:fencelock:queue");
        let until = server.cli(&["ZSCORE", &queue, "window"]);
        let released = until.text().parse::<i64>().unwrap() - expected;
        assert!((before..=now()).contains(&released), "{waiters} waiters");
    }
}

#[tokio::test]
async fn a_lock_that_is_deleted_by_hand_goes_to_its_waiters() {
    let server = RedisServer::start();
    let holder = locks(&server).await;
    let _guard = holder.lock("k").acquire().await.unwrap();
    let mut waiting = JoinSet::new();
    for _ in 0..8 {
        let lock = locks(&server).await.lock("k");
        waiting.spawn(async move { works(&lock).await });
    }
    eventually("all are queued", async || queued(&server, "k") == 8).await;
    server.cli(&["DEL", "k"]);
    soon("all are served", waiting.join_all()).await;
}

/// The backend remembers waiters that have left, because they may have to leave again.
#[tokio::test]
async fn a_waiter_does_not_keep_the_connection_of_a_dropped_backend_open() {
    let (server, holder, backend) = start().await;
    let key = key("k");
    take(&holder, &key, &owner()).await;
    let _wakeup = {
        let waiter = Waiter::enter(&backend, &key).await;
        waiter.leave().await;
        waiter.wakeup
    };
    drop(backend);
    // Those of the holder, of the subscription, and of the test itself.
    eventually("three connections", async || connections(&server) == 3).await;
}
