//! Waiters behind a pooler, which get no wake-ups and poll from their places in the queue.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::WaitKind;
use lock_core::{AcquireRequest, Attempt, LockBackend as _, LockError, Place};
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::support::*;

const WAITERS: &str =
    "SELECT coalesce(jsonb_array_length(waiters), 0) FROM fencelock WHERE key = 'k'";

/// Changes with each write and each lock of the row.
const VERSION: &str = "SELECT xmin, xmax FROM fencelock WHERE key = 'k'";

struct Scene {
    server: PostgresServer,
    pooler: PgBouncer,
    direct: PostgresBackend,
}

impl Scene {
    async fn start() -> Self {
        Self::on(PostgresServer::start()).await
    }

    async fn on(server: PostgresServer) -> Self {
        Self {
            direct: client_of(&server.url()).await,
            pooler: PgBouncer::start(&server),
            server,
        }
    }

    /// A backend that has found out that it gets no wake-ups.
    async fn poller(&self) -> PostgresBackend {
        let backend = client_of(&self.pooler.url()).await;
        let wakeups = backend.wakeups().unwrap();
        wakeups.subscribe(&key("k"), None).await.unwrap_err();
        backend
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

#[tokio::test]
async fn a_wait_that_times_out_or_is_dropped_leaves_the_lock_free() {
    let scene = Scene::start().await;
    let waiter = lock(&scene.poller().await);
    for times_out in [true, false] {
        let guard = lock(&scene.direct).acquire().await.unwrap();
        if times_out {
            let error = waiter.clone().with_wait(SECOND / 2).acquire().await;
            assert!(
                matches!(error, Err(LockError::TimedOut { .. })),
                "{error:?}"
            );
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

/// Behind a pooler, version 0.1.4 ignores the queue as `without_wakeups` does.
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
