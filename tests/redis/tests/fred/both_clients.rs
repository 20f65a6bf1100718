//! Clients of lock-redis and lock-fred exclude and wake each other.

use std::assert_matches;
use std::sync::Arc;

use lock_core::Ticket;
use lock_redis::RedisBackend;

use crate::support::*;

/// As [`connected`], by the other client.
async fn redis(server: &RedisServer) -> RedisBackend {
    let builder = RedisBackend::builder(server.url());
    let builder = builder
        .with_connect_timeout(20 * SECOND)
        .with_response_timeout(20 * SECOND);
    builder.connect().await.unwrap()
}

/// Locks on lock-redis and on lock-fred, and the other way round.
async fn both_ways(server: &RedisServer) -> [(Locks, Locks); 2] {
    let redis = async || Locks::new(redis(server).await).with_options(lasting());
    let (one, other) = (redis().await, locks(server).await);
    [(one, other), (locks(server).await, redis().await)]
}

/// Starts to wait for a lock that is held. Returns when only a wake-up can end the wait.
async fn wait_for_wakeup(server: &RedisServer, lock: DistributedLock) -> Waiting {
    let before = calls(server, "evalsha");
    let waiting = start_waiter(lock.with_options(lasting().with_recheck(LASTING)));
    eventually("it has tried again after it subscribed", async || {
        calls(server, "evalsha") >= before + 2
    })
    .await;
    waiting
}

#[tokio::test]
async fn a_release_of_one_wakes_the_waiters_of_the_other() {
    let server = RedisServer::start();
    for (holder, other) in both_ways(&server).await {
        let guard = holder.lock("k").acquire().await.unwrap();
        let waiting = wait_for_wakeup(&server, other.lock("k")).await;
        guard.release().await.unwrap();
        is_served(waiting).await;
    }
}

/// Both use the same key, value, counter and channel.
#[tokio::test]
async fn each_client_can_inspect_renew_and_release_locks_of_the_other() {
    let server = RedisServer::start();
    let (redis, fred) = (redis(&server).await, connected(server.url()).await);
    for name in ["k", "{tag}k", "a}b"] {
        of_one_owner(&redis, &fred, &key(name)).await;
        of_one_owner(&fred, &redis, &key(name)).await;
    }
    assert_eq!(entries(&server), Vec::<String>::new());
}

async fn of_one_owner(taker: &impl LockBackend, other: &impl LockBackend, key: &LockKey) {
    let (mine, theirs) = (owner(), owner());
    let mut wakeup = subscribe(other, key).await;
    let tokens = take(taker, key, &mine).await;
    let holder = busy(attempt(other, key, &theirs).await).holder;
    assert_eq!(holder.fencing, Some(tokens.last()));
    assert_eq!(holder.label.as_deref(), Some("tester"));
    assert!(holder.remaining.is_some());
    // Another copy of the same attempt, whichever client sends it, is the same grant.
    assert_eq!(take(other, key, &mine).await, tokens);
    let seen = other.inspect(key).await.unwrap().unwrap();
    assert_eq!(seen.fencing, Some(tokens.last()));
    still_held(renew(other, key, &mine, TTL * 2, Renew::AtLeast).await);
    let answer = renew(other, key, &theirs, TTL, Renew::Exactly).await;
    assert_eq!(answer.unwrap(), Ownership::Taken);
    assert_eq!(other.release(key, &theirs).await.unwrap(), Ownership::Taken);
    assert_eq!(taker.release(key, &mine).await.unwrap(), Ownership::Held);
    soon("a wake-up", wakeup.notified()).await;
    assert_eq!(other.release(key, &mine).await.unwrap(), Ownership::Absent);
    let next = take(other, key, &theirs).await;
    assert!(next.first() > tokens.last());
    assert_eq!(taker.release(key, &theirs).await.unwrap(), Ownership::Held);
}

#[tokio::test]
async fn a_ticket_of_one_is_resumed_by_the_other_once() {
    let server = RedisServer::start();
    for (here, there) in both_ways(&server).await {
        let guard = here.lock("k").acquire().await.unwrap();
        let first = token(&guard);
        let ticket: Ticket = guard.into_ticket().await.unwrap().expose().parse().unwrap();
        let guard = there.resume(&ticket).await.unwrap();
        assert!(token(&guard) > first);
        let error = here.resume(&ticket).await.unwrap_err();
        assert_matches!(error, LockError::Lost { .. });
        guard.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_of_both_clients_hold_the_lock_one_at_a_time() {
    let server = RedisServer::start();
    let mut tasks = JoinSet::new();
    server.cli(&["SET", "counter", "0"]);
    let server = Arc::new(server);
    for (one, other) in both_ways(&server).await {
        for locks in [one, other] {
            for _ in 0..5 {
                let (lock, server) = (locks.lock("k").with_wait(60 * SECOND), Arc::clone(&server));
                tasks.spawn(async move {
                    for _ in 0..5 {
                        let guard = lock.acquire().await.unwrap();
                        // A second holder would read the same count.
                        let count: u32 = server.cli(&["GET", "counter"]).text().parse().unwrap();
                        tokio::time::sleep(MS).await;
                        assert!(guard.is_held());
                        server.cli(&["SET", "counter", &(count + 1).to_string()]);
                        guard.release().await.unwrap();
                    }
                });
            }
        }
    }
    tasks.join_all().await;
    assert_eq!(server.cli(&["GET", "counter"]).text(), "100");
}

#[tokio::test]
async fn both_clients_hold_a_lock_together() {
    let server = RedisServer::start();
    for (one, other) in both_ways(&server).await {
        let readers = [one.lock("k").shared(), other.lock("k").shared()];
        let [first, second] = &readers;
        let readers = [first.acquire().await, second.acquire().await].map(Result::unwrap);
        assert_eq!(token(&readers[0]), token(&readers[1]));
        let error = one.lock("k").try_acquire().await.unwrap_err();
        assert_eq!(error.holder().unwrap().others, 1);
        for reader in readers {
            reader.release().await.unwrap();
        }
        let (two, three) = (one.lock("k").permits(2), other.lock("k").permits(3));
        let permits = [two.acquire().await, three.acquire().await].map(Result::unwrap);
        assert!(three.try_acquire().await.unwrap_err().is_busy());
        for permit in permits {
            permit.release().await.unwrap();
        }
    }
}

mod deployments {
    use super::*;

    #[tokio::test]
    async fn each_client_can_use_locks_of_the_other_on_a_cluster() {
        if !has_redis_7() {
            return;
        }
        let cluster = lock_testkit::server::RedisCluster::start();
        let redis = RedisBackend::cluster(cluster.urls()).with_connect_timeout(20 * SECOND);
        let redis = redis.with_response_timeout(20 * SECOND);
        let fred = unpaused(Backend::cluster(cluster.urls())).connect().await;
        let (redis, fred) = (redis.connect().await.unwrap(), fred.unwrap());
        for name in ["a", "b", "c", "d", "{tag}k"] {
            of_one_owner(&redis, &fred, &key(name)).await;
            of_one_owner(&fred, &redis, &key(name)).await;
        }
    }
}
