//! PostgreSQL format 1: processes of the second release and of today's version exclude each other,
//! wake each other, and issue growing fencing tokens, in the released table.

mod migrated;
mod parked;
mod polling;
mod queued;
mod released;

use fencelock::{
    AcquireRequest, Attempt, Connector, DistributedLock, LockGuard, LockKey, Owner, Ownership,
    Store,
};
use lock_testkit::server::PostgresServer;
use released::Released;
use tokio::time::timeout;

use crate::{SOON, TTL};

/// A server with the released table, and a process of each version.
struct Stage {
    released: Released,
    today: Store,
    server: PostgresServer,
}

impl Stage {
    async fn start() -> Self {
        let server = PostgresServer::start();
        server.sql(released::TABLE);
        Self {
            released: Released::connect(&server.url()).await,
            today: Connector::new(server.url()).connect_lazy().unwrap(),
            server,
        }
    }

    fn lock(&self) -> DistributedLock {
        let lock = self.today.locks().lock("k").with_ttl(TTL);
        lock.with_op_timeout(SOON).with_label("today-1")
    }
}

fn key() -> LockKey {
    LockKey::new("k").unwrap()
}

fn token(guard: &LockGuard) -> u64 {
    guard.fencing_token().unwrap().get()
}

#[tokio::test]
async fn a_lock_of_a_released_process_is_busy_and_stays_its_own() {
    let stage = Stage::start().await;
    let token = stage.released.acquire().await.unwrap();
    let holder = stage.lock().status().await.unwrap().unwrap();
    assert_eq!(holder.label.as_deref(), Some("released-1"));
    assert_eq!(holder.fencing.map(u64::from), Some(token));
    assert!(stage.lock().try_acquire().await.unwrap_err().is_busy());

    let (backend, stranger) = (stage.today.backend(), Owner::fresh(None).unwrap());
    let released = backend.release(&key(), &stranger).await;
    assert_eq!(released.unwrap(), Ownership::Taken);
    assert_eq!(stage.released.renew().await, "held");
    assert!(stage.released.release().await);
}

#[tokio::test]
async fn a_lock_of_todays_process_is_busy_for_a_released_one_and_passes_its_check() {
    let stage = Stage::start().await;
    let guard = stage.lock().acquire().await.unwrap();
    assert_eq!(stage.released.acquire().await, None);
    assert_eq!(stage.released.renew().await, "taken");
    assert!(!stage.released.release().await);
    let (found, owner) = stage.released.inspect().await.unwrap();
    assert_eq!(found, token(&guard));
    assert!(owner.ends_with(b":today-1"));

    assert!(stage.released.check(found).await);
    guard.release().await.unwrap();
    assert!(!stage.released.check(found).await);
}

#[tokio::test]
async fn fencing_tokens_grow_across_versions_also_if_the_clock_is_behind() {
    let stage = Stage::start().await;
    let mut tokens = Vec::new();
    for _ in 0..3 {
        tokens.push(stage.released.acquire().await.unwrap());
        assert!(stage.released.release().await);
        let guard = stage.lock().acquire().await.unwrap();
        tokens.push(token(&guard));
        guard.release().await.unwrap();
        // As after the clock was set back by a day.
        let ahead = "UPDATE fencelock SET token = token + 86400000000 RETURNING token";
        let ahead = stage.server.sql(ahead);
        tokens.push(ahead.lines().next().unwrap().parse().unwrap());
    }
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

#[tokio::test]
async fn a_release_by_a_released_process_wakes_todays_waiter() {
    let stage = Stage::start().await;
    stage.released.acquire().await.unwrap();
    let wakeups = stage.today.backend().wakeups().unwrap();
    let mut wakeup = wakeups.subscribe(&key(), None).await.unwrap();
    assert!(stage.released.release().await);
    timeout(SOON, wakeup.notified()).await.unwrap();
}

#[tokio::test]
async fn a_release_by_todays_process_wakes_a_released_waiter() {
    let mut stage = Stage::start().await;
    let guard = stage.lock().acquire().await.unwrap();
    stage.released.listen().await;
    guard.release().await.unwrap();
    timeout(SOON, stage.released.woken()).await.unwrap();
    stage.released.acquire().await.unwrap();
}

#[tokio::test]
async fn a_hand_over_passes_a_lock_to_the_other_version() {
    let stage = Stage::start().await;
    let first = stage.released.acquire().await.unwrap();
    let (key, owner) = (key(), Owner::fresh(None).unwrap());
    let from = Owner::from_exposed(released::OWNER);
    let request = AcquireRequest::new(&key, &owner, TTL).with_from(Some(&from));
    let attempt = stage.today.backend().try_acquire(request).await.unwrap();
    assert!(matches!(attempt, Attempt::Granted(_)), "{attempt:?}");
    let (second, _) = stage.released.inspect().await.unwrap();
    let third = stage.released.take_over(owner.expose().as_bytes()).await;
    assert!(first < second && Some(second) < third);
}

#[tokio::test]
async fn a_forced_release_reaches_the_other_version() {
    let stage = Stage::start().await;
    let first = stage.released.acquire().await.unwrap();
    let operator = stage.today.members().pop().unwrap();
    let forced = operator.force_release(&key()).await.unwrap().unwrap();
    assert!(forced.fencing.unwrap().get() > first);
    assert_eq!(stage.released.renew().await, "absent");

    let guard = stage.lock().acquire().await.unwrap();
    assert!(stage.released.force().await.unwrap() > token(&guard));
    assert!(guard.extend(TTL).await.is_err() && !guard.is_held());
}
