//! PostgreSQL format 2: the statements of the third release share the queue, its channels and the
//! semaphores with today's version.

use std::time::Duration;

use fencelock::tokio_postgres::types::Type;
use fencelock::{AcquireRequest, Attempt, Owner};
use tokio::time::timeout;

use super::released::{KEY, OWNER, PAYLOAD, ttl};
use super::{Stage, key, token};
use crate::{SOON, TTL};

/// Places are the server's time in nanoseconds. These two are in the years 2020 and 2255.
pub(super) const EARLY: i64 = 1_600_000_000_000_000_000;
pub(super) const LATE: i64 = 9_000_000_000_000_000_000;

pub(super) async fn start() -> Stage {
    let stage = Stage::start().await;
    stage.server.sql(include_str!("format2/migration.sql"));
    stage
}

/// The fencing token, if the lock is granted. Otherwise the process waits on the channel 7.
pub(super) async fn attempt(stage: &Stage, at_most: i64, place: i64) -> Option<u64> {
    let (owner, ttl, from) = (OWNER.as_bytes(), ttl(), &b""[..]);
    let arguments = [
        (&KEY as _, Type::BYTEA),
        (&owner as _, Type::BYTEA),
        (&ttl as _, Type::INT8),
        (&at_most as _, Type::INT8),
        (&place as _, Type::INT8),
        (&ttl as _, Type::INT8),
        (&from as _, Type::BYTEA),
        (&7_i64 as _, Type::INT8),
    ];
    let text = include_str!("format2/attempt.sql");
    let row = stage.released.run(text, &arguments).await.unwrap();
    (row.get::<_, &str>(4) == "granted").then(|| row.get::<_, i64>(0).unsigned_abs())
}

pub(super) async fn renew_and_release(stage: &Stage) {
    let (keys, owners, ttls) = (vec![KEY], vec![OWNER.as_bytes()], vec![ttl()]);
    let (exactly, places, payloads) = (vec![false], vec![0_i64], vec![PAYLOAD]);
    let mut arguments = [
        (&keys as _, Type::BYTEA_ARRAY),
        (&owners as _, Type::BYTEA_ARRAY),
        (&ttls as _, Type::INT8_ARRAY),
        (&exactly as _, Type::BOOL_ARRAY),
    ];
    let row = stage
        .released
        .run(include_str!("format2/renew.sql"), &arguments);
    assert_eq!(row.await.unwrap().get::<_, &str>(0), "held");
    arguments[2] = (&places, Type::INT8_ARRAY);
    arguments[3] = (&payloads, Type::TEXT_ARRAY);
    let row = stage
        .released
        .run(include_str!("format2/release.sql"), &arguments);
    assert_eq!(row.await.unwrap().get::<_, &str>(0), "held");
}

#[tokio::test]
async fn a_semaphore_counts_the_holders_of_both_versions() {
    let stage = start().await;
    let lock = stage.lock().at_most(2);
    let shared = attempt(&stage, 2, LATE).await.unwrap();
    let one = lock.try_acquire().await.unwrap();
    assert_eq!(token(&one), shared);
    assert!(
        stage
            .lock()
            .shared()
            .try_acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    one.extend(TTL).await.unwrap();
    renew_and_release(&stage).await;

    let _two = lock.try_acquire().await.unwrap();
    assert_eq!(attempt(&stage, 3, LATE).await, None);
    one.release().await.unwrap();
    assert_eq!(attempt(&stage, 3, LATE).await, Some(shared));
}

#[tokio::test]
async fn todays_release_wakes_a_queued_waiter_of_format_2() {
    let mut stage = Stage::start().await;
    stage.today.set_up().await.unwrap();
    let guard = stage.lock().acquire().await.unwrap();
    let first = token(&guard);
    assert_eq!(attempt(&stage, 1, EARLY).await, None);
    stage.released.listen().await;
    stage.released.run("LISTEN fencelock_7", &[]).await;
    guard.release().await.unwrap();
    for place in [&format!(" {EARLY}"), " 0", ""] {
        let payload = timeout(SOON, stage.released.next_payload()).await;
        assert_eq!(payload.unwrap(), format!("{PAYLOAD}{place}"));
    }
    assert!(attempt(&stage, 1, EARLY).await.unwrap() > first);
}

#[tokio::test]
async fn a_release_of_format_2_wakes_todays_queued_waiter() {
    let stage = start().await;
    attempt(&stage, 1, LATE).await.unwrap();
    let (backend, key, owner) = (stage.today.backend(), key(), Owner::fresh(None).unwrap());
    let wakeups = backend.wakeups().unwrap();
    // The first subscriber is also woken when the listener has connected.
    let _first = wakeups.subscribe(&key, None).await.unwrap();
    let mut request = AcquireRequest::new(&key, &owner, TTL);
    request.max_silence = TTL;
    let Ok(Attempt::Busy(busy)) = backend.try_acquire(request).await else {
        panic!("the lock is not busy");
    };
    let place = busy.place.unwrap();
    assert!((EARLY..LATE).contains(&place.as_str().parse().unwrap()));
    let mut wakeup = wakeups.subscribe(&key, Some(&place)).await.unwrap();
    let request = request.with_place(Some(&place));
    backend.try_acquire(request).await.unwrap();
    assert!(timeout(Duration::ZERO, wakeup.notified()).await.is_err());

    renew_and_release(&stage).await;
    timeout(SOON, wakeup.notified()).await.unwrap();
    assert_eq!(attempt(&stage, 1, LATE).await, None);
    assert!(matches!(
        backend.try_acquire(request).await,
        Ok(Attempt::Granted(_))
    ));
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use crate::stored::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    let stage = start().await;
    let row = format!("'{DONE_KEY}', '{DONE_OWNER}', now() + interval '1 h', 1");
    stage
        .server
        .sql(&format!("INSERT INTO fencelock VALUES ({row})"));
    assert_done(&stage.today.locks()).await;
}
