//! The parked attempt of 20176c1. A holder takes an advisory lock, its bell, and the next waiter's
//! attempt waits for that in the server. Each version must be able to take either role.

use fencelock::tokio_postgres::types::Type;
use fencelock::{AcquireRequest, Attempt, Owner};
use lock_testkit::eventually;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::queued::{EARLY, LATE, attempt, renew_and_release, start};
use super::released::{KEY, OWNER, PAYLOAD, ttl};
use super::{Stage, key, token};
use crate::{SOON, TTL};

const PARKED: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";

/// Today's sessions wait for a bell without a time limit, and keep their own until they end. So no
/// test has to be quick. The released process has logged in before, and is not affected.
const STRETCH_TIME: &str = "
    CREATE FUNCTION pg_advisory_xact_lock_shared(int8) RETURNS void SET lock_timeout = 0
      LANGUAGE sql AS 'SELECT pg_catalog.pg_advisory_xact_lock_shared($1)';
    CREATE FUNCTION pg_advisory_unlock_all() RETURNS void LANGUAGE sql AS '';
    ALTER ROLE postgres SET search_path = public, pg_catalog";

/// A stage on which the released process holds the lock, and its fencing token.
async fn held_by_released() -> (Stage, u64) {
    let stage = start().await;
    stage.server.sql(STRETCH_TIME);
    let token = attempt(&stage, 1, EARLY).await.unwrap();
    (stage, token)
}

/// Runs a statement of the released holder. Returns whether it has found the lock.
async fn as_holder(stage: &Stage, text: &str) -> bool {
    let owner = OWNER.as_bytes();
    let arguments = [
        (&KEY as _, Type::BYTEA),
        (&owner as _, Type::BYTEA),
        (&PAYLOAD as _, Type::TEXT),
    ];
    stage.released.run(text, &arguments).await.is_some()
}

async fn call_until_parked(stage: &Stage) {
    eventually("today's waiter parks its attempt", async || {
        as_holder(stage, include_str!("parked/call.sql")).await && stage.server.sql(PARKED) == "1"
    })
    .await;
    // A parked waiter sends no attempt, so its place would expire on a slow machine.
    stage
        .server
        .sql(r#"UPDATE fencelock SET waiters = jsonb_set(waiters, '{0,ends}', '"3000-01-01"')"#);
}

#[tokio::test]
async fn a_released_holder_passes_the_lock_to_todays_parked_attempt() {
    let (stage, first) = held_by_released().await;
    let lock = stage.lock().with_wait(TTL);
    let waiter = Handle::current().spawn(async move { lock.acquire().await });
    call_until_parked(&stage).await;

    // A bell that is given up during the hold grants nothing.
    let ring = include_str!("parked/ring.sql");
    stage.released.run(ring, &[]).await;
    call_until_parked(&stage).await;
    assert_eq!(stage.released.inspect().await.unwrap().0, first);

    // With this advisory lock, the waiter tells the release that it needs no wake-up.
    let is_unmarked = "SELECT pg_try_advisory_xact_lock(hashtextextended(
        encode(key, 'hex'), (waiters -> 0 -> 'place')::bigint)) FROM fencelock WHERE key = 'k'";
    assert_eq!(stage.server.sql(is_unmarked), "f");
    assert!(as_holder(&stage, include_str!("parked/pass.sql")).await);
    let guard = timeout(SOON, waiter).await.unwrap().unwrap().unwrap();
    assert!(token(&guard) > first);
    assert_eq!(attempt(&stage, 1, LATE).await, None);
}

/// Commit 51a18ad added this lock, and `docs/formats.md` names its `classid`.
#[tokio::test]
async fn the_listener_of_a_parked_waiter_holds_an_advisory_lock_of_the_documented_class() {
    let (stage, _) = held_by_released().await;
    let lock = stage.lock().with_wait(TTL);
    let waiter = Handle::current().spawn(async move { lock.acquire().await });
    call_until_parked(&stage).await;
    let modes = "SELECT DISTINCT mode FROM pg_locks
        WHERE locktype = 'advisory' AND classid = 1717923427 AND granted";
    assert_eq!(stage.server.sql(modes), "ShareLock");
    assert!(as_holder(&stage, include_str!("parked/pass.sql")).await);
    let guard = timeout(SOON, waiter).await.unwrap().unwrap().unwrap();
    guard.release().await.unwrap();
}

/// The released waiter's parked attempt. Returns the fencing token, if the lock is granted.
async fn park(stage: &Stage) -> Option<i64> {
    let (owner, ttl) = (OWNER.as_bytes(), ttl());
    let arguments = [
        (&KEY as _, Type::BYTEA),
        (&owner as _, Type::BYTEA),
        (&ttl as _, Type::INT8),
        (&LATE as _, Type::INT8),
    ];
    let text = include_str!("parked/park.sql");
    Some(stage.released.run(text, &arguments).await?.get(0))
}

#[tokio::test]
async fn todays_holder_calls_a_released_waiter_whose_attempt_waits_for_its_bell() {
    let (mut stage, _) = held_by_released().await;
    // A holder takes a bell only after a short turn. With this token, each turn counts as short.
    stage.server.sql("UPDATE fencelock SET token = 9e15");
    let (backend, key, owner) = (stage.today.backend(), key(), Owner::fresh(None).unwrap());
    let mut request = AcquireRequest::new(&key, &owner, TTL);
    request.max_silence = TTL;
    let Ok(Attempt::Busy(busy)) = backend.try_acquire(request).await else {
        panic!("the lock is not busy");
    };
    let place = busy.place.unwrap();
    let wakeups = backend.wakeups().unwrap();
    let _wakeup = wakeups.subscribe(&key, Some(&place)).await.unwrap();
    let mut request = request.with_place(Some(&place));
    backend.try_acquire(request).await.unwrap();
    renew_and_release(&stage).await;
    assert_eq!(attempt(&stage, 1, LATE).await, None);
    stage.released.run("LISTEN fencelock_7", &[]).await;

    request.park_for = Some(SOON);
    let granted = backend.try_acquire(request).await;
    assert!(matches!(granted, Ok(Attempt::Granted(_))), "{granted:?}");
    let (first, _) = stage.released.inspect().await.unwrap();
    let call = timeout(SOON, stage.released.next_payload()).await;
    assert_eq!(call.unwrap(), format!("{PAYLOAD} {LATE}"));

    let release = async {
        let is_parked = async || stage.server.sql(PARKED) == "1";
        eventually("the released attempt waits for the bell", is_parked).await;
        backend.release(&key, &owner).await.unwrap();
        stage.server.sql(
            "SELECT pg_terminate_backend(unnest(pg_blocking_pids(pid)))
             FROM pg_locks WHERE locktype = 'advisory' AND NOT granted",
        );
    };
    let (second, ()) = tokio::join!(park(&stage), release);
    assert!(second.unwrap().unsigned_abs() > first);
}
