//! Waiters behind a pooler, which get no wake-ups and poll from their places in the queue.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::WaitKind;
use lock_core::{AcquireRequest, Attempt, LockBackend as _, LockError, Place};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::Config;
use lock_testkit::eventually;
use lock_testkit::server::{PgBouncer, PostgresServer};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::support::*;

const WAITERS: &str =
    "SELECT coalesce(jsonb_array_length(waiters), 0) FROM fencelock WHERE key = 'k'";

/// Changes with each write and each lock of the row.
const VERSION: &str = "SELECT xmin, xmax FROM fencelock WHERE key = 'k'";

/// The beginning of the name under which `take.sql` is prepared.
const SHORT_ATTEMPT: &str = "fencelock_take_";

struct Scene {
    server: PostgresServer,
    pooler: PgBouncer,
    direct: PostgresBackend,
}

impl Scene {
    async fn start() -> Self {
        Self::on(PostgresServer::start()).await
    }

    /// On this server, each hold has just begun, however slow the machine is.
    async fn with_stopped_clock() -> Self {
        let server = PostgresServer::start();
        server.sql(
            "CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz
             LANGUAGE sql AS 'SELECT pg_postmaster_start_time()'",
        );
        server.sql("ALTER ROLE ALL SET search_path = public, pg_catalog");
        Self::on(server).await
    }

    async fn on(server: PostgresServer) -> Self {
        Self {
            direct: client_of(&server.url()).await,
            pooler: PgBouncer::start(&server),
            server,
        }
    }

    async fn poller(&self) -> PostgresBackend {
        poller_of(&self.pooler.url()).await
    }

    async fn poller_behind_proxy(&self) -> (PostgresBackend, TcpProxy) {
        let pooler: Config = self.pooler.url().parse().unwrap();
        let proxy = TcpProxy::start(pooler.get_ports()[0]);
        (poller_of(&url("postgres", &[proxy.port()])).await, proxy)
    }

    /// Puts a crowd of 2,000 waiters into each queue.
    fn add_crowd(&self) {
        self.server.sql(
            "UPDATE fencelock SET waiters = (
               SELECT jsonb_agg(jsonb_build_object(
                 'place', place, 'ends', '3000-01-01', 'at_most', 1, 'channel', 1))
               FROM generate_series(1, 2000) AS place)",
        );
    }

    /// Removes the crowd, so that the waiter behind it measures short turns.
    fn remove_crowd(&self) {
        self.server.sql(
            "UPDATE fencelock
             SET waiters = jsonb_path_query_array(waiters, '$[*] ? (@.place > 2000)')",
        );
    }

    /// Makes `poller` the first waiter of a held lock, after it has seen many short turns.
    async fn enter_hot_queue(
        &self,
        poller: &PostgresBackend,
        request: AcquireRequest<'_>,
    ) -> Place {
        take(&self.direct, request.key, &owner()).await;
        self.add_crowd();
        let place = busy(poller, request).await.place.expect("a place");
        busy(poller, request.with_place(Some(&place))).await;
        self.remove_crowd();
        place
    }

    /// Keeps all places alive without further attempts.
    fn extend_places(&self) {
        self.server.sql(
            r#"UPDATE fencelock SET waiters = (
                 SELECT jsonb_agg(it || '{"ends": "3000-01-01"}')
                 FROM jsonb_array_elements(waiters) AS it)"#,
        );
    }
}

/// A backend that has found out that it gets no wake-ups.
async fn poller_of(url: &str) -> PostgresBackend {
    let backend = client_of(url).await;
    let wakeups = backend.wakeups().unwrap();
    wakeups.subscribe(&key("k"), None).await.unwrap_err();
    backend
}

/// Enters the queue of the lock `k`.
async fn enter(backend: &PostgresBackend, at_most: u32) -> Place {
    let (k, me) = (key("k"), owner());
    let mut request = AcquireRequest::new(&k, &me, TTL).with_at_most(at_most);
    request.max_silence = TTL;
    let place = busy(backend, request).await.place.expect("a place");
    busy(backend, request.with_place(Some(&place))).await;
    place
}

#[tokio::test]
async fn pollers_and_listeners_are_served_in_fifo_order() {
    let scene = Scene::start().await;
    let guard = lock(&scene.direct).acquire().await.unwrap();
    let (served, mut waiters) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for (number, polls) in [true, false, true, true, false].into_iter().enumerate() {
        let lock = match polls {
            // It finds the pooler during this wait.
            true => lock(&client_of(&scene.pooler.url()).await),
            false => lock(&scene.direct),
        };
        let served = Arc::clone(&served);
        waiters.spawn(async move {
            let guard = lock.acquire().await.unwrap();
            served.lock().unwrap().push(number);
            guard.release().await.unwrap();
        });
        until(&scene.server, WAITERS, &(number + 1).to_string()).await;
    }
    guard.release().await.unwrap();
    waiters.join_all().await;
    assert_eq!(*served.lock().unwrap(), [0, 1, 2, 3, 4]);
}

/// A waiter that expects wake-ups in vain leaves the lock free for a second in each of its turns.
#[tokio::test]
async fn a_pooler_that_passes_the_first_probe_by_chance_is_still_detected() {
    let server = PostgresServer::start();
    server.sql(
        "CREATE SEQUENCE probes;
         CREATE VIEW public.pg_stat_activity AS
           SELECT * FROM pg_catalog.pg_stat_activity WHERE (SELECT nextval('probes')) > 1;
         ALTER ROLE ALL SET search_path = public, pg_catalog",
    );
    let pooler = PgBouncer::start(&server);
    let backend = client_of(&pooler.url()).await;
    let wakeups = backend.wakeups().unwrap();
    let _subscription = wakeups.subscribe(&key("k"), None).await;
    let is_rejected = async || wakeups.subscribe(&key("k"), None).await.is_err();
    eventually("the backend knows that it gets no wake-ups", is_rejected).await;
}

#[tokio::test]
async fn a_wait_that_times_out_or_is_dropped_leaves_the_lock_free() {
    let scene = Scene::start().await;
    let waiter = lock(&scene.poller().await);
    for times_out in [true, false] {
        let guard = lock(&scene.direct).acquire().await.unwrap();
        if times_out {
            let error = waiter.clone().with_wait(SECOND / 2).acquire().await;
            assert_matches!(error, Err(LockError::TimedOut { .. }));
        } else {
            tokio::select! {
                _ = waiter.acquire() => panic!("the wait has ended"),
                () = until(&scene.server, WAITERS, "1") => {}
            }
            // An attempt in flight runs to its end first. Only leaving removes the place.
            until(&scene.server, WAITERS, "0").await;
        }
        guard.release().await.unwrap();
        waiter.try_acquire().await.unwrap().release().await.unwrap();
        assert_eq!(scene.server.sql(WAITERS), "0");
    }
}

#[tokio::test]
async fn the_short_attempt_is_repeated_only_on_a_hot_lock_and_if_the_caller_has_time() {
    let scene = Scene::with_stopped_clock().await;
    for (name, held_hours, park_for, expected) in [
        ("hot", 0, Some(TTL), true),
        ("no parking", 0, None, false),
        ("no time", 0, Some(Duration::from_nanos(1)), false),
        ("idle", 1, Some(TTL), false),
    ] {
        let (poller, proxy) = scene.poller_behind_proxy().await;
        let (k, me) = (key(name), owner());
        let mut request = AcquireRequest::new(&k, &me, TTL);
        let place = scene.enter_hot_queue(&poller, request).await;
        let backdate = format!("UPDATE fencelock SET token = token - {held_hours} * 3600000000");
        scene.server.sql(&backdate);
        request.park_for = park_for;
        let mut short_attempt = proxy.stall_next(SHORT_ATTEMPT);
        let is_sent = tokio::select! {
            () = short_attempt.kept() => true,
            _ = busy(&poller, request.with_place(Some(&place))) => false,
        };
        assert_eq!(is_sent, expected, "{name}");
    }
}

#[tokio::test]
async fn a_backend_repeats_the_attempt_of_one_waiter_at_a_time() {
    let scene = Scene::with_stopped_clock().await;
    let (poller, proxy) = scene.poller_behind_proxy().await;
    let wait_for = async |name: &str| {
        let (k, me) = (key(name), owner());
        let mut request = AcquireRequest::new(&k, &me, TTL);
        let place = scene.enter_hot_queue(&poller, request).await;
        request.park_for = Some(TTL);
        busy(&poller, request.with_place(Some(&place))).await;
    };
    // The repetition ends by itself, and then another waiter may begin.
    wait_for("earlier").await;
    let mut first = Box::pin(wait_for("first"));
    let mut short_attempt = proxy.keep_next(SHORT_ATTEMPT);
    tokio::select! {
        biased;
        () = short_attempt.kept() => {}
        () = &mut first => panic!("the first waiter does not repeat"),
    }
    let reconnects = async || poller.inspect(&key("k")).await.is_ok();
    eventually("the backend reconnects", reconnects).await;
    let mut short_attempt = proxy.stall_next(SHORT_ATTEMPT);
    tokio::select! {
        () = short_attempt.kept() => panic!("the second waiter repeats too"),
        () = wait_for("second") => {}
    }
    drop(first);
    tokio::select! {
        () = short_attempt.kept() => {}
        () = wait_for("third") => panic!("a dropped call prevents further repetitions"),
    }
}

#[tokio::test]
async fn a_wait_that_ends_during_the_repetition_leaves_the_lock_free() {
    let scene = Scene::with_stopped_clock().await;
    for times_out in [true, false] {
        let (poller, proxy) = scene.poller_behind_proxy().await;
        let waiter = lock(&poller).with_wait(3 * SECOND);
        let guard = lock(&scene.direct).acquire().await.unwrap();
        let mut short_attempt = proxy.stall_next(SHORT_ATTEMPT);
        let mut wait = None;
        // After a slow response, a waiter has no time to repeat.
        let repeats = async || {
            scene.add_crowd();
            let reaches_the_front = async {
                until(&scene.server, WAITERS, "2001").await;
                scene.remove_crowd();
                short_attempt.kept().await;
            };
            tokio::select! {
                () = reaches_the_front => true,
                _ = wait.insert(Box::pin(waiter.acquire())) => false,
            }
        };
        eventually("the waiter repeats its attempt", repeats).await;
        let wait = wait.filter(|_| times_out);
        guard.release().await.unwrap();
        short_attempt.deliver().await;
        sleep(3 * SECOND).await;
        // This closes the connection, so the waiter never learns the outcome.
        drop(short_attempt);
        if let Some(wait) = wait {
            wait.await.unwrap_err();
        }
        let is_free = "SELECT owner IS NULL AND waiters IS NULL FROM fencelock WHERE key = 'k'";
        until(&scene.server, is_free, "t").await;
    }
}

#[tokio::test]
async fn a_queue_of_pollers_drains_in_fifo_order() {
    let scene = Scene::start().await;
    let (poller, k) = (scene.poller().await, key("k"));
    let mut holder = owner();
    take(&scene.direct, &k, &holder).await;
    let mut places = Vec::new();
    for _ in 0..6 {
        places.push(enter(&poller, 1).await);
    }
    for first in 0..places.len() {
        scene.direct.release(&k, &holder).await.unwrap();
        holder = owner();
        for (number, place) in places.iter().enumerate().skip(first).rev() {
            let mut request = AcquireRequest::new(&k, &holder, TTL).with_place(Some(place));
            request.park_for = Some(TTL);
            request.max_silence = TTL;
            let attempt = poller.try_acquire(request).await.unwrap();
            assert_eq!(matches!(attempt, Attempt::Granted(_)), number == first);
        }
    }
    assert_eq!(scene.server.sql(WAITERS), "0");
}

#[tokio::test]
async fn a_poll_writes_the_row_only_to_keep_its_place() {
    let scene = Scene::start().await;
    let (poller, k, me) = (scene.poller().await, key("k"), owner());
    take(&scene.direct, &k, &owner()).await;
    let place = enter(&poller, 1).await;
    let mut request = AcquireRequest::new(&k, &me, TTL).with_place(Some(&place));
    request.max_silence = 2 * TTL;
    let writes = async |request| {
        let before = scene.server.sql(VERSION);
        assert_eq!(busy(&poller, request).await.place.as_ref(), Some(&place));
        let has_written = scene.server.sql(VERSION) != before;
        scene.extend_places();
        has_written
    };
    // The place would expire too early, but no second statement fits into such a timeout.
    let hurried = request.with_patience(Some(Duration::from_nanos(1)));
    assert!(!writes(hurried).await);
    assert!(writes(hurried).await);
    assert!(!writes(hurried).await);
    assert!(!writes(request).await);

    scene.server.sql("UPDATE fencelock SET waiters = NULL");
    assert!(writes(request).await);
    assert_eq!(scene.server.sql(WAITERS), "1");
}

/// A claim makes all other processes wait, so the queue would drain.
#[tokio::test]
async fn only_the_first_poller_may_claim_a_turn() {
    let scene = Scene::start().await;
    let (poller, k, me) = (scene.poller().await, key("k"), owner());
    take(&scene.direct, &k, &owner()).await;
    let (first, second) = (enter(&poller, 1).await, enter(&poller, 1).await);
    for (place, is_queued) in [(None, true), (Some(&second), true), (Some(&first), false)] {
        let request = AcquireRequest::new(&k, &me, TTL).with_place(place);
        assert_eq!(busy(&poller, request).await.is_queued, is_queued);
    }
}

#[tokio::test]
async fn a_poller_gets_a_permit_as_soon_as_there_is_room_for_it_and_those_before_it() {
    let scene = Scene::start().await;
    let (poller, k, me) = (scene.poller().await, key("k"), owner());
    let holders = [owner(), owner(), owner()];
    for holder in &holders {
        let request = AcquireRequest::new(&k, holder, TTL).with_at_most(3);
        scene.direct.try_acquire(request).await.unwrap();
    }
    let (_first, second) = (enter(&poller, 3).await, enter(&poller, 3).await);
    scene.extend_places();
    let request = AcquireRequest::new(&k, &me, TTL).with_at_most(3);
    for (holder, has_room) in holders.iter().zip([false, true]) {
        scene.direct.release(&k, holder).await.unwrap();
        let attempt = poller.try_acquire(request.with_place(Some(&second))).await;
        assert_eq!(matches!(attempt.unwrap(), Attempt::Granted(_)), has_room);
    }
}

/// In a queue, a dead or sleeping candidate would delay the next leader.
#[tokio::test]
async fn a_candidate_that_polls_gets_no_place() {
    let scene = Scene::start().await;
    let (k, me) = (key("k"), owner());
    take(&scene.direct, &k, &owner()).await;
    let mut request = AcquireRequest::new(&k, &me, TTL);
    request.wait_kind = WaitKind::Candidate;
    assert_eq!(busy(&scene.poller().await, request).await.place, None);
}

#[tokio::test]
async fn a_poller_and_a_process_that_ignores_the_queue_do_not_starve_each_other() {
    for server in [PostgresServer::start(), unmigrated_server()] {
        let scene = Scene::on(server).await;
        let poller = scene.poller().await;
        let outsider = scene.direct.clone().without_wakeups();
        for (greedy, modest) in [(&outsider, &poller), (&poller, &outsider)] {
            let (greedy, modest) = (lock(greedy), lock(modest).with_wait(60 * SECOND));
            let is_served = std::cell::Cell::new(false);
            let keep_busy = async {
                while !is_served.get() {
                    let guard = greedy.acquire().await.unwrap();
                    sleep(100 * MS).await;
                    guard.release().await.unwrap();
                }
            };
            tokio::join!(keep_busy, async {
                while modest.status().await.unwrap().is_none() {}
                modest.acquire().await.unwrap().release().await.unwrap();
                is_served.set(true);
            });
        }
    }
}
