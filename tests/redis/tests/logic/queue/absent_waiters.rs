//! Waiters that have left, died or frozen delay no other waiter for long.

use std::assert_matches;

use super::*;

/// A late copy of an attempt puts it back into the queue.
#[tokio::test]
async fn a_waiter_that_returns_after_it_has_left_does_not_delay_the_next_one() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    let gone = Waiter::enter(&backend, &key).await;
    let mut next = Waiter::enter(&holder, &key).await;
    gone.leave().await;
    let (place, late) = (gone.place.clone(), owner());
    drop(gone);
    let copy = AcquireRequest::new(&key, &late, TTL).with_place(Some(&place));
    busy(backend.try_acquire(copy).await);
    holder.release(&key, &mine).await.unwrap();
    next.take_turn().await;
}

#[tokio::test]
async fn the_queue_vanishes_after_the_last_wait_though_the_lock_is_in_use() {
    let (server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    let waiting = start_waiter(Locks::new(backend).lock("k").with_options(lasting()));
    eventually("it is queued", async || queued(&server, "k") == 1).await;
    holder.release(&key, &mine).await.unwrap();
    is_served(waiting).await;
    eventually("only the fencing counter is left", async || {
        attempt(&holder, &key, &mine).await.unwrap();
        holder.release(&key, &mine).await.unwrap();
        entries(&server).is_empty()
    })
    .await;
}

#[tokio::test]
async fn the_queue_of_a_lock_that_is_held_for_long_forgets_dead_waiters() {
    let (server, holder, backend) = start().await;
    let key = key("k");
    take(&holder, &key, &owner()).await;
    let queue = "{k}:fencelock:queue";
    let dead = "for n = 1, 500 do
        redis.call('ZADD', KEYS[1], 1e15 + n, '1:dead.' .. n, n, '!1:dead.' .. n)
    end";
    server.cli(&["EVAL", dead, "1", queue]);
    let waiter = Waiter::enter(&backend, &key).await;
    eventually("only this waiter is left", async || {
        busy(waiter.attempt(&owner()).await);
        server.cli(&["ZCARD", queue]).integer() == 2
    })
    .await;
}

/// If the first attempt gets no response, only the backend knows the place of the waiter.
#[tokio::test]
async fn a_waiter_whose_first_attempt_is_not_answered_leaves_the_queue() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (holder, backend) = (connected(server.url()).await, connected(proxy.url()).await);
    let (key, _) = hold(&holder).await;
    unless_stalled(async || {
        Waiter::enter(&backend, &key).await.leave().await;
        let gate = Gate::new();
        let held = proxy.on(Match::acquire().key(key.as_str()));
        let held = held.action(Action::hold_replies(&gate));
        let waiter = owner();
        let attempt = attempt(&backend, &key, &waiter);
        let was_queued = async {
            held.reach(1).await;
            eventually("it is queued", async || queued(&server, key.as_str()) == 1).await;
        };
        tokio::select! {
            answer = attempt => panic!("{answer:?}"),
            () = was_queued => {}
        }
        gate.open();
        proxy.clear();
        let start = Moment::now();
        eventually("it has left", async || queued(&server, key.as_str()) == 0).await;
        // After 3 s it would count as dead.
        in_time(start.elapsed() < 2 * SECOND, "the waiter has not left")
    })
    .await;
}

/// `PUBLISH` does not count the subscribers at other nodes.
#[tokio::test]
async fn a_waiter_that_no_server_counts_delays_no_other_one_and_is_served() {
    let (server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    let uncounted = connected(server.url()).await;
    let place = busy(attempt(&uncounted, &key, &owner()).await).place;
    let again = async |owner: &Owner| {
        let request = AcquireRequest::new(&key, owner, TTL).with_place(place.as_ref());
        uncounted.try_acquire(request).await.unwrap()
    };
    assert_matches!(again(&owner()).await, Attempt::Busy(_));
    let mut next = Waiter::enter(&backend, &key).await;
    holder.release(&key, &mine).await.unwrap();
    next.take_turn().await;
    assert_matches!(again(&owner()).await, Attempt::Granted(_));
}

/// One request removes no more of them.
#[tokio::test]
async fn a_waiter_behind_a_thousand_dead_ones_is_not_overtaken() {
    let (server, holder, backend) = start().await;
    let (key, _) = hold(&holder).await;
    let _waiter = Waiter::enter(&backend, &key).await;
    let queue = format!("{{{}}}:fencelock:queue", key.as_str());
    server.cli(&["EVAL", CROWD, "1", &queue, "1:dead"]);
    server.cli(&["DEL", key.as_str()]);
    busy(attempt(&holder, &key, &owner()).await);
}

/// One after the other would delay it by 250 s. Prints the delays, with `--nocapture`.
#[tokio::test]
async fn a_thousand_silent_waiters_delay_the_next_one_by_seconds_in_all() {
    let (server, holder, process) = start().await;
    for name in ["dead", "frozen"] {
        let (key, mine) = (key(name), owner());
        take(&holder, &key, &mine).await;
        // Its subscription lasts, so that the server counts a receiver.
        let frozen = Waiter::enter(&process, &key).await;
        frozen.leave().await;
        let (client, _) = frozen.place.as_str().split_once('.').unwrap();
        let client = if name == "frozen" { client } else { "1:dead" };
        let waiting = start_waiter(locks(&server).await.lock(name));
        eventually("it is queued", async || queued(&server, name) == 1).await;
        let queue = format!("{{{name}}}:fencelock:queue");
        server.cli(&["EVAL", CROWD, "1", &queue, client]);
        let start = Moment::now();
        holder.release(&key, &mine).await.unwrap();
        // The release itself removes those without a connection.
        assert!(name == "frozen" || queued(&server, name) <= 1);
        let guard = soon("its turn", waiting).await.unwrap();
        let took = start.elapsed();
        println!("behind 1,000 {name} waiters: {took:?}");
        assert!(guard.is_ok() && took < 10 * SECOND, "{name}: {took:?}");
    }
}
