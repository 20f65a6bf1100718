//! Parked attempts: a release grants the lock to the next waiter.

use std::assert_matches;

use tokio::task::JoinSet;

use super::*;

const QUEUE: &str = "{k}:fencelock:queue";

/// The first waiter holds the lock, and the second one has been called.
struct Called {
    server: RedisServer,
    proxy: Proxy,
    first: Waiter,
    holder: Owner,
    second: Waiter,
    next: Owner,
}

type Parked = JoinSet<Result<Attempt, BackendError>>;

impl Called {
    async fn start() -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port()).await;
        let (one, other) = (connected(server.url()).await, connected(proxy.url()).await);
        let ((key, earlier), holder) = (hold(&one).await, owner());
        let first = Waiter::enter(&one, &key).await;
        let mut second = Waiter::enter(&other, &key).await;
        // No window for older versions is due.
        server.cli(&["ZADD", QUEUE, "1e14", "window"]);
        still_held(one.release(&key, &earlier).await);
        assert_matches!(first.attempt(&holder).await, Ok(Attempt::Granted(_)));
        soon("the call", second.wakeup.notified()).await;
        let next = Owner::fresh(Some("two words")).unwrap();
        Self {
            server,
            proxy,
            first,
            holder,
            second,
            next,
        }
    }

    fn attempt(&self, park_for: Duration) -> Parked {
        let Waiter {
            backend,
            key,
            place,
            ..
        } = &self.second;
        let (backend, key, place) = (backend.clone(), key.clone(), place.clone());
        let (owner, mut task) = (self.next.clone(), JoinSet::new());
        task.spawn(async move {
            let mut request = AcquireRequest::new(&key, &owner, TTL).with_place(Some(&place));
            (request.park_for, request.max_silence) = (Some(park_for), LASTING);
            backend.try_acquire(request.with_tokens(5)).await
        });
        task
    }

    async fn park(&self) -> Parked {
        let task = self.attempt(LASTING);
        eventually("it is parked", async || self.slot().contains(' ')).await;
        task
    }

    fn slot(&self) -> String {
        let slots = self.server.cli(&["ZRANGEBYSCORE", QUEUE, "-1", "-1"]);
        slots.array().iter().map(|it| it.text()).collect()
    }

    /// Returns whether the release has granted the lock.
    async fn release(&self) -> bool {
        still_held(
            self.first
                .backend
                .release(&self.first.key, &self.holder)
                .await,
        );
        self.server.cli(&["EXISTS", "k"]).integer() == 1
    }

    async fn assert_granted(&self, parked: Parked) {
        let Ok(Attempt::Granted(grant)) = answer(parked).await else {
            panic!("the attempt is not granted");
        };
        let tokens = grant.fencing.unwrap();
        let counter = self.server.cli(&["GET", "{k}:fencelock:fence"]).text();
        assert_eq!((tokens.first().get() + 4).to_string(), counter);
        assert_eq!(tokens.last().get().to_string(), counter);
        assert_eq!(queued(&self.server, "k"), 0);
        still_held(
            self.second
                .backend
                .release(&self.second.key, &self.next)
                .await,
        );
    }
}

async fn answer(mut parked: Parked) -> Result<Attempt, BackendError> {
    soon("the answer", parked.join_next())
        .await
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn the_release_grants_the_lock_without_another_attempt() {
    let called = Called::start().await;
    let parked = called.park().await;
    let _ = called
        .proxy
        .on(Match::acquire())
        .action(Action::inject("-ERR an attempt\r\n"));
    assert!(called.release().await);
    called.assert_granted(parked).await;
}

#[tokio::test]
async fn nothing_is_parked_after_a_busy_answer_not_even_a_late_copy() {
    let called = Called::start().await;
    busy(answer(called.attempt(SECOND / 100)).await);
    busy(answer(called.attempt(LASTING)).await);
    assert_eq!(called.slot(), "");
    assert!(!called.release().await);
}

#[tokio::test]
async fn a_copy_finds_the_grant_after_a_lost_message() {
    let called = Called::start().await;
    called.park().await.shutdown().await;
    assert!(called.release().await);
    called.assert_granted(called.attempt(Duration::ZERO)).await;
}

#[tokio::test]
async fn a_failed_copy_has_an_unknown_outcome() {
    let called = Called::start().await;
    let parked = called.park().await;
    let _ = called
        .proxy
        .on(Match::acquire())
        .action(Action::inject("-LOADING\r\n"));
    called.server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    assert!(answer(parked).await.unwrap_err().may_have_been_applied());
}

#[tokio::test]
async fn a_release_grants_nothing_in_an_unusual_state() {
    let too_late = "local slot = redis.call('ZPOPMIN', KEYS[1])[1]
        redis.call('ZADD', KEYS[1], -1, (slot:gsub(' %d+', ' 1', 1)))";
    let unheard = "for _, old in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do
        local score = redis.call('ZSCORE', KEYS[1], old)
        redis.call('ZREM', KEYS[1], old)
        redis.call('ZADD', KEYS[1], score, (old:gsub('1:%x+', '1:dead', 1))) end";
    for command in [
        &["EVAL", too_late, "1", QUEUE][..],
        &["EVAL", unheard, "1", QUEUE],
        &["ZREM", QUEUE, "window"],
        &["ZADD", QUEUE, "1e15", "1000000000:reader.1"],
        &["ZREMRANGEBYSCORE", QUEUE, "1e15", "+inf"],
        &["SET", "{k}:fencelock:fence", "text"],
        &["SET", "{k}:fencelock:fence", "9000000000000000"],
    ] {
        let called = Called::start().await;
        called.park().await.shutdown().await;
        called.server.cli(command);
        assert!(!called.release().await, "{command:?}");
        assert_eq!(called.slot(), "");
    }
}

/// Older versions, batches, and releases while a slot moves lack the counter's key too.
#[tokio::test]
async fn a_release_that_cannot_grant_wakes_the_parked_attempt() {
    for is_forced in [false, true] {
        let called = Called::start().await;
        let (parked, other) = (called.park().await, connected(called.server.url()).await);
        if is_forced {
            lock_core::ForceRelease::force_release(&other, &key("k"))
                .await
                .unwrap();
        } else {
            still_held(other.release(&key("k"), &called.holder).await);
        }
        called.assert_granted(parked).await;
    }
}

/// Callers are dropped, give up and shut down at all points of their waits.
#[tokio::test]
async fn waiters_that_give_up_leave_no_entry() {
    let server = RedisServer::start();
    let process = async |number: u32| {
        let locks = locks(&server).await.with_ttl(LASTING);
        for round in 0..60 {
            let (lock, time) = (locks.lock("k"), SECOND / 1000 * (1 + round % 20));
            let _guard = match number % 3 {
                0 => lock.acquire().await.ok(),
                1 => lock.with_wait(time).acquire().await.ok(),
                _ => tokio::time::timeout(time, lock.acquire())
                    .await
                    .ok()
                    .and_then(Result::ok),
            };
            tokio::time::sleep(SECOND / 500).await;
        }
        assert!(locks.shutdown().await);
    };
    soon(
        "all turns",
        futures_util::future::join_all((0..6).map(process)),
    )
    .await;
    assert_eq!(server.cli(&["EXISTS", "k"]).integer(), 0);
}
