//! The guide's recipe for code that unlocks by name.

use std::time::Duration;

use fencelock::{LockError, Locks, MemoryBackend};
use tokio::time::{sleep, timeout};

async fn handler(locks: &Locks, name: &str) -> Result<(), LockError> {
    let guard = locks.lock(name).acquire().await?; // was `lock(name)`
    guard.run(sleep(Duration::from_secs(5))).await?; // the work
    guard.release().await?; // was `unlock(name)`
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_dropped_handler_releases_its_lock() {
    let locks = Locks::new(MemoryBackend::new());
    // The client disconnects after a second.
    let request = timeout(Duration::from_secs(1), handler(&locks, "order:7"));
    assert!(request.await.is_err());
    assert!(handler(&locks, "order:7").await.is_ok());
}

#[test]
fn the_guide_quotes_this_code() {
    let guide = include_str!("../../src/guide/migrating.md");
    let code = guide.split("```rust\n").nth(1).unwrap();
    assert!(include_str!("unlock_by_name.rs").contains(code.split("```").next().unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_ticket_expires_and_cannot_unlock_the_next_holder() {
    let locks = Locks::new(MemoryBackend::new());
    let lock = locks.lock("order:7").with_wait(Duration::from_secs(60));
    let forgotten = lock.acquire().await.unwrap().into_ticket().await.unwrap();
    let next = lock.acquire().await.unwrap().into_ticket().await.unwrap();
    assert!(locks.resume(&forgotten).await.is_err());
    locks.resume(&next).await.unwrap().release().await.unwrap();
    assert!(lock.try_acquire().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_forgotten_in_a_map_expires_without_renewal() {
    let locks = Locks::new(MemoryBackend::new()).with_renewal(fencelock::RenewalPolicy::never());
    let forgotten = locks.lock("order:7").acquire().await.unwrap();
    sleep(Duration::from_secs(31)).await;
    let next = locks.lock("order:7").try_acquire().await.unwrap();
    assert!(forgotten.release().await.unwrap_err().is_lost());
    next.release().await.unwrap();
}
