//! The polling waiters of 51a18ad. Behind a pooler, a waiter keeps its place in the queue without
//! wake-ups, and reads its position. Pollers of both versions must see and respect each other.

use fencelock::tokio_postgres::types::Type;
use fencelock::{AcquireRequest, Attempt, Connector, Owner};
use lock_testkit::server::PgBouncer;

use super::queued::{EARLY, LATE, attempt, renew_and_release, start};
use super::released::KEY;
use super::{Stage, key};
use crate::TTL;

/// What the released poller at `place` reads.
#[derive(Debug)]
struct Position {
    has_room: bool,
    ahead: i64,
    length: i64,
}

async fn poll(stage: &Stage, place: i64) -> Position {
    let arguments = [
        (&KEY as _, Type::BYTEA),
        (&place as _, Type::INT8),
        (&1_i64 as _, Type::INT8),
    ];
    let text = include_str!("polling/poll.sql");
    let row = stage.released.run(text, &arguments).await.unwrap();
    Position {
        has_room: row.get(4),
        ahead: row.get(5),
        length: row.get(6),
    }
}

#[tokio::test]
async fn todays_poller_is_served_between_two_released_pollers() {
    let stage = start().await;
    let pooler = PgBouncer::start(&stage.server);
    let pooled = Connector::new(pooler.url()).connect().await.unwrap();
    let backend = pooled.backend();
    let key = key();
    let wakeups = backend.wakeups().unwrap();
    wakeups.subscribe(&key, None).await.unwrap_err();

    let holder = stage.lock().acquire().await.unwrap();
    assert_eq!(attempt(&stage, 1, EARLY).await, None);
    assert_eq!(attempt(&stage, 1, LATE).await, None);
    let owner = Owner::fresh(None).unwrap();
    let mut request = AcquireRequest::new(&key, &owner, TTL);
    request.max_silence = TTL;
    let Ok(Attempt::Busy(busy)) = backend.try_acquire(request).await else {
        panic!("the lock is not busy");
    };
    let request = request.with_place(busy.place.as_ref());
    let is_granted = async || {
        let attempt = backend.try_acquire(request).await.unwrap();
        matches!(attempt, Attempt::Granted(_))
    };
    assert!(!is_granted().await);
    let last = poll(&stage, LATE).await;
    assert_eq!((last.has_room, last.ahead, last.length), (false, 2, 3));

    holder.release().await.unwrap();
    assert!(!is_granted().await);
    assert!(poll(&stage, EARLY).await.has_room);
    let first = attempt(&stage, 1, EARLY).await.unwrap();
    renew_and_release(&stage).await;

    assert_eq!(attempt(&stage, 1, LATE).await, None);
    assert!(is_granted().await);
    let last = poll(&stage, LATE).await;
    assert_eq!((last.has_room, last.ahead, last.length), (false, 0, 1));
    backend.release(&key, &owner).await.unwrap();
    assert!(poll(&stage, LATE).await.has_room);
    assert!(attempt(&stage, 1, LATE).await.unwrap() > first);
}
