//! The wait queue of a lock.

mod flow;
mod shared;

use futures_util::FutureExt;
use futures_util::future::join_all;
use lock_core::Place;
use lock_core::backend::UNLIMITED;

use crate::suite::batches::send_batches;
use crate::suite::support::*;

/// A waiter that tries to take the lock only when it is woken.
struct Waiter {
    backend: Backend,
    key: LockKey,
    at_most: u32,
    /// Longer than any test, so that the waiter does not count as dead on a busy machine.
    max_silence: Duration,
    place: Place,
    wakeup: Box<dyn Wakeup>,
}

impl Waiter {
    /// Enters the queue of a lock that is held.
    async fn enter(backend: &Backend, key: &LockKey) -> Self {
        Self::enter_with(backend, key, 1).await
    }

    /// The same for a waiter that tolerates `at_most` holders.
    async fn enter_with(backend: &Backend, key: &LockKey, at_most: u32) -> Self {
        let first = owner();
        let request = AcquireRequest::new(key, &first, TTL).with_at_most(at_most);
        let answer = busy(backend.try_acquire(request).await);
        let mut waiter = Self::subscribe(backend, key, answer.place.unwrap()).await;
        waiter.at_most = at_most;
        busy(waiter.attempt(&owner()).await);
        waiter
    }

    async fn subscribe(backend: &Backend, key: &LockKey, place: Place) -> Self {
        let wakeups = backend.wakeups().unwrap();
        let subscribed = soon("a subscription", wakeups.subscribe(key, Some(&place))).await;
        let mut wakeup = subscribed.unwrap();
        // The first subscription of a connection wakes its waiters.
        let _ = wakeup.notified().now_or_never();
        Self {
            backend: backend.clone(),
            key: key.clone(),
            at_most: 1,
            max_silence: LASTING,
            place,
            wakeup,
        }
    }

    async fn attempt(&self, owner: &Owner) -> Result<Attempt, BackendError> {
        let mut request = AcquireRequest::new(&self.key, owner, TTL)
            .with_place(Some(&self.place))
            .with_at_most(self.at_most);
        request.max_silence = self.max_silence;
        self.backend.try_acquire(request).await
    }

    /// Takes the lock when it is woken, and releases it. Returns whether that happened soon.
    async fn take_turn(&mut self) -> bool {
        let mine = owner();
        let turn = async {
            loop {
                self.wakeup.notified().await;
                if let Attempt::Granted(_) = self.attempt(&mine).await.unwrap() {
                    return;
                }
            }
        };
        let is_granted = timeout(2 * SECOND, turn).await.is_ok();
        // Also if the grant comes too late.
        let released = self.backend.release(&self.key, &mine).await.unwrap();
        is_granted && released == Ownership::Held
    }

    async fn leave(&self) {
        let wakeups = self.backend.wakeups().unwrap();
        wakeups.leave(&self.key, &self.place).await.unwrap();
    }
}

/// Repeats `case`, each time with another lock that `holder` has taken, until it succeeds. A
/// turn can take too long on a busy machine.
async fn succeeds(what: &str, holder: &Backend, mut case: impl AsyncFnMut(LockKey, Owner) -> bool) {
    let mut number = 0;
    eventually(what, async || {
        number += 1;
        let (key, mine) = (key(&format!("k{number}")), owner());
        take(holder, &key, &mine).await;
        case(key, mine).await
    })
    .await;
}

/// A server, and the clients of two processes.
async fn start() -> (RedisServer, Backend, Backend) {
    let server = RedisServer::start();
    let (one, other) = (connected(server.url()).await, connected(server.url()).await);
    (server, one, other)
}

async fn share(backend: &Backend, key: &LockKey, owner: &Owner) -> Result<Attempt, BackendError> {
    let request = AcquireRequest::new(key, owner, TTL).with_at_most(UNLIMITED);
    backend.try_acquire(request).await
}

#[tokio::test]
async fn a_second_wait_needs_two_attempts_and_no_new_subscription() {
    let (server, holder, backend) = start().await;
    succeeds("the subscription is used", &holder, async |key, mine| {
        let first = Waiter::enter(&backend, &key).await;
        first.leave().await;
        drop(first);

        let before = calls(&server, "subscribe");
        let answer = busy(attempt(&backend, &key, &owner()).await);
        let mut second = Waiter::subscribe(&backend, &key, answer.place.unwrap()).await;
        let is_reused = answer.listening && calls(&server, "subscribe") == before;
        holder.release(&key, &mine).await.unwrap();
        // It is in the queue already, so the release wakes it.
        is_reused && second.take_turn().await
    })
    .await;
}

/// Both scripts return before they define the functions for rarer cases, which ask for the type of
/// the key.
#[tokio::test]
async fn releasing_a_lock_to_the_next_waiter_needs_few_commands() {
    let (server, holder, backend) = start().await;
    // The first grant of a client also checks the user's rights.
    round_trip(&backend).await;
    succeeds("the waiter takes the lock", &holder, async |key, mine| {
        let mut waiter = Waiter::enter(&backend, &key).await;
        let before = calls(&server, "type");
        still_held(holder.release(&key, &mine).await);
        let is_served = waiter.take_turn().await;
        is_served && calls(&server, "type") == before && queued(&server, key.as_str()) == 0
    })
    .await;
}

/// Several releases share a request, in the second round also with that of a lock that is not held.
#[tokio::test]
async fn each_release_of_a_batch_wakes_the_next_waiter_of_its_lock() {
    for free in [None, Some(key("free"))] {
        let (server, holder, backend) = start().await;
        send_batches(&holder, &["1", "2", "3"].map(key)).await;
        succeeds("both waiters are served", &holder, async |alone, mine| {
            let names = ["one", "other", "quiet"];
            let held = names.map(|name| key(&format!("{name}:{}", alone.as_str())));
            for key in &held {
                take(&holder, key, &mine).await;
            }
            let mut one = Waiter::enter(&backend, &held[0]).await;
            let mut other = Waiter::enter(&backend, &held[1]).await;
            let before = calls(&server, "evalsha");
            // The first release meets no other one.
            let keys = [&alone].into_iter().chain(&held).chain(&free);
            let released = join_all(keys.map(|key| holder.release(key, &mine))).await;
            let is_batch = calls(&server, "evalsha") - before == 2;
            let mut released = released.into_iter().map(Result::unwrap);
            assert!(released.by_ref().take(4).all(|it| it == Ownership::Held));
            assert!(released.all(|it| it == Ownership::Absent));
            is_batch && one.take_turn().await && other.take_turn().await
        })
        .await;
    }
}

/// The script takes the lock and removes the waiter from the queue before it reads the counter.
#[tokio::test]
async fn a_waiter_gets_no_lock_without_a_counter_that_can_count() {
    const COUNTER: &str = "{k}:fencelock:fence";
    let (server, holder, backend) = start().await;
    round_trip(&backend).await;
    let (key, mine, theirs) = (key("k"), owner(), owner());
    take(&holder, &key, &mine).await;
    let waiter = Waiter::enter(&backend, &key).await;
    still_held(holder.release(&key, &mine).await);
    server.cli(&["SET", COUNTER, "odd"]);
    let error = waiter.attempt(&theirs).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "number");
    assert!(!exists(&server, "k"));
    assert_eq!(server.cli(&["GET", COUNTER]).text(), "odd");

    server.cli(&["SET", COUNTER, "8000000000000000"]);
    let tokens = granted(waiter.attempt(&theirs).await);
    assert_eq!(tokens.first().get(), 8_000_000_000_000_001);
    // A late copy gets the same answer.
    assert_eq!(granted(waiter.attempt(&theirs).await), tokens);
    assert_eq!(queued(&server, "k"), 0);
}

#[tokio::test]
async fn a_waiter_that_gives_up_passes_its_wakeup_on() {
    let (_server, holder, backend) = start().await;
    succeeds("the next waiter is woken", &holder, async |key, mine| {
        let first = Waiter::enter(&holder, &key).await;
        let mut next = Waiter::enter(&backend, &key).await;
        holder.release(&key, &mine).await.unwrap();
        first.leave().await;
        next.take_turn().await
    })
    .await;
}

/// A late copy of an attempt puts it back into the queue.
#[tokio::test]
async fn a_waiter_that_returns_after_it_has_left_does_not_delay_the_next_one() {
    let (_server, holder, backend) = start().await;
    succeeds("the next waiter is woken", &holder, async |key, mine| {
        let gone = Waiter::enter(&backend, &key).await;
        let mut next = Waiter::enter(&holder, &key).await;
        gone.leave().await;
        let (place, late) = (gone.place.clone(), owner());
        drop(gone);
        let copy = AcquireRequest::new(&key, &late, TTL).with_place(Some(&place));
        busy(backend.try_acquire(copy).await);
        holder.release(&key, &mine).await.unwrap();
        next.take_turn().await
    })
    .await;
}

/// The server sees the subscription of their process, and expects each of them to be woken.
#[tokio::test]
async fn waiters_of_one_lock_subscribe_beyond_the_limit() {
    let (server, holder, _) = start().await;
    let limited = patient(Backend::builder(server.url())).with_subscriptions_at_most(2);
    let backend = limited.connect().await.unwrap();
    let key = key("k");
    take(&holder, &key, &owner()).await;
    join_all([(); 10].map(|()| Waiter::enter(&backend, &key))).await;
}

/// Older versions wake all waiters, and know no queue.
#[tokio::test]
async fn waiters_keep_their_order_after_a_release_by_an_older_version() {
    let (server, one, other) = start().await;
    succeeds("both are served in order", &one, async |key, _| {
        let mut first = Waiter::enter(&one, &key).await;
        let mut second = Waiter::enter(&other, &key).await;
        server.cli(&["DEL", key.as_str()]);
        let channel = format!("{{{}}}:fencelock:wake", key.as_str());
        server.cli(&["PUBLISH", &channel, ""]);
        soon("a wake-up", second.wakeup.notified()).await;
        let early = second.attempt(&owner()).await.unwrap();
        matches!(early, Attempt::Busy(_)) && first.take_turn().await && second.take_turn().await
    })
    .await;
}

#[tokio::test]
async fn the_queue_vanishes_after_the_last_wait_though_the_lock_is_in_use() {
    let (server, holder, backend) = start().await;
    let (key, mine) = (key("k"), owner());
    take(&holder, &key, &mine).await;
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

#[tokio::test]
async fn a_queue_that_has_another_type_does_not_matter() {
    let (server, backend, _) = start().await;
    server.cli(&["SET", "{k}:fencelock:queue", "x"]);
    // The first attempt also checks the user's rights.
    for _ in 0..2 {
        round_trip(&backend).await;
    }
}

/// The documented rights of the first release do not include those for the queue.
#[tokio::test]
async fn without_the_rights_for_the_queue_waiters_have_no_place_and_nothing_is_refused() {
    let server = RedisServer::start();
    let least = format!("{LEAST_RIGHTS} {RIGHTS_TO_ASK}");
    // This user may not listen to the channel of its own waiters.
    let one_channel = least.replace("&lock:*", "&lock:{lock:k}:fencelock:wake");
    server.add_user("least", "pw", &least);
    let one_channel = format!("{one_channel} {RIGHTS_FOR_THE_QUEUE}");
    server.add_user("one-channel", "pw", &one_channel);
    let (key, mine) = (prefixed("k"), owner());
    for user in ["least", "one-channel"] {
        let backend = connected(server.url_for(user, "pw")).await;
        take(&backend, &key, &mine).await;
        let answer = busy(attempt(&backend, &key, &owner()).await);
        assert_eq!((answer.place, answer.recheck), (None, None), "{user}");
        let locks = Locks::new(backend.clone()).with_prefix("lock:");
        let waiting = start_waiter(locks.lock("k").with_options(lasting()));
        eventually("it waits", async || channels(&server) > 0).await;
        backend.release(&key, &mine).await.unwrap();
        is_served(waiting).await;
    }

    // A shared lock is a value that this user does not know.
    granted(share(&connected(server.url()).await, &key, &mine).await);
    let backend = connected(server.url_for("least", "pw")).await;
    for error in [
        attempt(&backend, &key, &owner()).await.unwrap_err(),
        backend.inspect(&key).await.unwrap_err(),
        backend.release(&key, &owner()).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), BackendErrorKind::Conflict, "{error}");
    }
    assert_eq!(all_refusals(&server), Vec::<String>::new());
}

/// The answer to the attempt can arrive after the wake-up.
#[tokio::test]
async fn a_wakeup_before_the_waiter_has_subscribed_counts() {
    let (_server, holder, backend) = start().await;
    succeeds("the wake-up is kept", &holder, async |key, mine| {
        // Its subscription stays for the next waiter.
        Waiter::enter(&backend, &key).await.leave().await;
        let answer = busy(attempt(&backend, &key, &owner()).await);
        holder.release(&key, &mine).await.unwrap();
        sleep(50 * MS).await;
        let wakeups = backend.wakeups().unwrap();
        let subscribed = wakeups.subscribe(&key, answer.place.as_ref()).await;
        let mut wakeup = subscribed.unwrap();
        answer.listening && timeout(SECOND, wakeup.notified()).await.is_ok()
    })
    .await;
}

/// If the first attempt gets no answer, only the backend knows the place of the waiter.
#[tokio::test]
async fn a_waiter_whose_first_attempt_is_not_answered_leaves_the_queue() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (holder, backend) = (connected(server.url()).await, connected(proxy.url()).await);
    succeeds("the queue is empty", &holder, async |key, _| {
        Waiter::enter(&backend, &key).await.leave().await;
        let gate = Gate::new();
        let held = proxy.on(Match::acquire().key(key.as_str()));
        let held = held.action(Action::hold_replies(&gate));
        let waiter = owner();
        let attempt = attempt(&backend, &key, &waiter);
        let was_queued = async {
            held.reach(1).await;
            let start = Moment::now();
            while queued(&server, key.as_str()) == 0 && start.elapsed() < SECOND {
                sleep(MS).await;
            }
        };
        tokio::select! {
            _ = attempt => return false,
            () = was_queued => {}
        }
        gate.open();
        proxy.clear();
        let start = Moment::now();
        eventually("it has left", async || queued(&server, key.as_str()) == 0).await;
        // After 3 s it would count as dead.
        start.elapsed() < 2 * SECOND
    })
    .await;
}

#[tokio::test]
async fn a_silent_waiter_is_skipped_and_keeps_its_place() {
    let (_server, holder, backend) = start().await;
    let (key, mine, theirs) = (key("k"), owner(), owner());
    take(&holder, &key, &mine).await;
    let mut late = Waiter::enter(&holder, &key).await;
    let next = Waiter::enter(&backend, &key).await;
    late.max_silence = 200 * MS;
    busy(late.attempt(&owner()).await);
    still_held(holder.release(&key, &mine).await);
    sleep(late.max_silence + 10 * MS).await;
    granted(next.attempt(&theirs).await);

    let last = Waiter::enter(&backend, &key).await;
    late.max_silence = LASTING;
    busy(late.attempt(&owner()).await);
    still_held(backend.release(&key, &theirs).await);
    busy(last.attempt(&owner()).await);
    granted(late.attempt(&owner()).await);
}

/// The waiter was removed, for example because its subscription was not active for a moment.
#[tokio::test]
async fn a_waiter_that_is_not_queued_comes_before_those_that_arrived_later() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = (key("k"), owner());
    take(&holder, &key, &mine).await;
    let place = busy(attempt(&backend, &key, &owner()).await).place;
    let first = Waiter::subscribe(&backend, &key, place.unwrap()).await;
    let later = Waiter::enter(&holder, &key).await;
    still_held(holder.release(&key, &mine).await);
    granted(first.attempt(&owner()).await);
    busy(later.attempt(&owner()).await);
}

#[tokio::test]
async fn waiters_return_to_their_places_after_the_queue_was_lost() {
    let (server, one, other) = start().await;
    succeeds("both are served in order", &one, async |key, mine| {
        let mut first = Waiter::enter(&one, &key).await;
        let mut second = Waiter::enter(&other, &key).await;
        let queue = format!("{{{}}}:fencelock:queue", key.as_str());
        server.cli(&["DEL", &queue]);
        busy(second.attempt(&owner()).await);
        busy(first.attempt(&owner()).await);
        one.release(&key, &mine).await.unwrap();
        let early = second.attempt(&owner()).await.unwrap();
        matches!(early, Attempt::Busy(_)) && first.take_turn().await && second.take_turn().await
    })
    .await;
}

/// `PUBLISH` does not count the subscribers at other nodes.
#[tokio::test]
async fn a_waiter_that_no_server_counts_delays_no_other_one_and_is_served() {
    let (server, holder, backend) = start().await;
    succeeds("both are served", &holder, async |key, mine| {
        let uncounted = connected(server.url()).await;
        let place = busy(attempt(&uncounted, &key, &owner()).await).place;
        let again = async |owner: &Owner| {
            let request = AcquireRequest::new(&key, owner, TTL).with_place(place.as_ref());
            uncounted.try_acquire(request).await.unwrap()
        };
        assert!(matches!(again(&owner()).await, Attempt::Busy(_)));
        let mut next = Waiter::enter(&backend, &key).await;
        holder.release(&key, &mine).await.unwrap();
        next.take_turn().await && matches!(again(&owner()).await, Attempt::Granted(_))
    })
    .await;
}

/// Older versions, and waiters that the server cannot store.
#[tokio::test]
async fn a_waiter_without_a_place_hears_of_a_release_although_others_are_queued() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = (key("k"), owner());
    take(&holder, &key, &mine).await;
    let mut without_place = subscribe(&backend, &key).await;
    let _queued = Waiter::enter(&backend, &key).await;
    let _ = without_place.notified().now_or_never();
    holder.release(&key, &mine).await.unwrap();
    soon("a wake-up", without_place.notified()).await;
}

#[tokio::test]
async fn without_memory_for_the_queue_a_waiter_has_no_place() {
    let (server, holder, backend) = start().await;
    let (key, mine) = (key("k"), owner());
    take(&holder, &key, &mine).await;
    let place = busy(attempt(&backend, &key, &owner()).await).place;
    let waiter = Waiter::subscribe(&backend, &key, place.unwrap()).await;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(busy(waiter.attempt(&owner()).await).place, None);
    still_held(holder.release(&key, &mine).await);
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

/// How many waiters the server has for a lock.
fn queued(server: &RedisServer, key: &str) -> usize {
    let members = server.cli(&["ZCARD", &format!("{{{key}}}:fencelock:queue")]);
    usize::try_from(members.integer()).unwrap() / 2
}

/// Puts a thousand waiters of one client in front of all others. They count as alive for 3 s.
pub const CROWD: &str = "
    local time = redis.call('TIME')
    local ms = math.floor(time[1] * 1000 + time[2] / 1000)
    for n = 1, 1000 do
        local waiter = ARGV[1] .. '.' .. (1000000 + n)
        redis.call('ZADD', KEYS[1], 1e15 + n, waiter, ms + 3000, '!' .. waiter)
    end";

/// One request removes no more of them.
#[tokio::test]
async fn a_waiter_behind_a_thousand_dead_ones_is_not_overtaken() {
    let (server, holder, backend) = start().await;
    succeeds("the newcomer waits", &holder, async |key, _| {
        let _waiter = Waiter::enter(&backend, &key).await;
        let queue = format!("{{{}}}:fencelock:queue", key.as_str());
        server.cli(&["EVAL", CROWD, "1", &queue, "1:dead"]);
        server.cli(&["DEL", key.as_str()]);
        let newcomer = attempt(&holder, &key, &owner()).await.unwrap();
        matches!(newcomer, Attempt::Busy(_))
    })
    .await;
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

#[cfg(feature = "cluster")]
mod deployments {
    use lock_testkit::server::RedisCluster;

    use super::*;

    /// The queue, which does not exist, counts as a key that has moved already.
    #[tokio::test]
    async fn a_held_lock_is_busy_while_its_slot_moves() {
        let cluster = RedisCluster::start();
        let backend = patient(Backend::cluster(cluster.urls())).connect().await;
        let (backend, key, mine) = (backend.unwrap(), key("k"), owner());
        take(&backend, &key, &mine).await;
        let slot = cluster.slot_of("k");
        cluster.begin_move(slot, (cluster.master_of(slot) + 1) % 3);
        busy(attempt(&backend, &key, &owner()).await);
        still_held(backend.release(&key, &mine).await);
    }
}
