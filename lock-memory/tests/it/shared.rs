//! Locks with several holders: readers and semaphores. In virtual time.

use std::time::Duration;

use lock_core::backend::UNLIMITED;
use lock_core::{
    ForceRelease, LockBackend, LockGuard, Locks, LossReason, Moment, Ownership, Renew,
    RenewRequest, RenewalPolicy,
};
use lock_memory::{MemoryBackend, lock_core};

use crate::queue::{Client, TTL, held};

const SECOND: Duration = Duration::from_secs(1);

/// tokio's timers fire up to a millisecond late, also in virtual time.
const SLACK: Duration = Duration::from_millis(5);

/// The same lock in two processes.
fn two_processes() -> (MemoryBackend, [Locks; 2]) {
    let store = MemoryBackend::new();
    let processes = [(); 2].map(|()| Locks::new(store.client()));
    (store, processes)
}

async fn read(locks: &Locks) -> LockGuard {
    locks.lock("k").shared().acquire().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_waiting_writer_is_served_before_later_readers() {
    let (store, reader) = held(UNLIMITED).await;
    let mut writer = Client::new(&store, 1);
    writer.wait().await;
    let mut later = [(); 2].map(|()| Client::new(&store, UNLIMITED));
    for reader in &mut later {
        reader.wait().await;
    }
    reader.release().await;
    assert!(later[0].attempt().await.is_none());
    assert!(writer.is_woken().await);
    assert!(writer.attempt().await.is_some());
    writer.release().await;
    for reader in later.iter_mut().rev() {
        assert!(reader.is_woken().await);
        assert!(reader.attempt().await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_leaves_the_queue_lets_readers_in() {
    let (store, _reader) = held(UNLIMITED).await;
    let [mut writer, mut reader] = [1, UNLIMITED].map(|limit| Client::new(&store, limit));
    writer.wait().await;
    reader.wait().await;
    assert!(!reader.is_woken().await);
    writer.leave().await;
    assert!(reader.is_woken().await);
    assert!(reader.attempt().await.is_some());
}

#[tokio::test(start_paused = true)]
async fn each_holder_has_its_own_expiry() {
    let (store, brief) = held(UNLIMITED).await;
    let mut long = Client::new(&store, UNLIMITED);
    long.attempt().await.unwrap();
    let renewal = RenewRequest::new(&long.key, &long.owner, 2 * TTL, Renew::AtLeast);
    assert!(matches!(
        store.renew(&[renewal]).await[..],
        [Ok(Ownership::Held)]
    ));
    let holder = store.inspect(&long.key).await.unwrap().unwrap();
    assert_eq!((holder.remaining, holder.others), (Some(2 * TTL), 1));

    tokio::time::sleep(TTL + SLACK).await;
    let holder = store.inspect(&long.key).await.unwrap().unwrap();
    assert_eq!(holder.others, 0);
    let answer = store.release(&brief.key, &brief.owner).await.unwrap();
    assert_eq!(answer, Ownership::Taken);
    long.release().await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_permit_of_a_holder_that_died_returns_after_its_ttl() {
    let (_store, [here, there]) = two_processes();
    let lock = |locks: &Locks| locks.lock("k").permits(2).with_ttl(10 * SECOND);
    lock(&here).acquire().await.unwrap().leave_to_expire();
    let held = lock(&here).acquire().await.unwrap();
    let start = Moment::now();
    let next = lock(&there).with_wait(60 * SECOND).acquire().await;
    let took = start.elapsed();
    // Waiters try again once a second.
    let expected = 10 * SECOND - SLACK..11 * SECOND + SLACK;
    assert!(expected.contains(&took), "{took:?}");
    assert!(next.unwrap().is_held() && held.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_ticket_of_a_shared_lock_keeps_its_limit() {
    let (_store, [here, there]) = two_processes();
    let (moved, other) = (read(&here).await, read(&here).await);
    let ticket = moved.into_ticket().await.unwrap();
    let resumed = there.resume(&ticket).await.unwrap();
    assert_eq!(resumed.fencing_token(), other.fencing_token());
    other.release().await.unwrap();

    // Without other holders, the new owner gets a new token.
    let before = resumed.fencing_token();
    let ticket = resumed.into_ticket().await.unwrap();
    let resumed = here.resume(&ticket).await.unwrap();
    assert!(resumed.fencing_token() > before);
    assert_eq!(read(&there).await.fencing_token(), resumed.fencing_token());
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_taken_from_all_its_holders() {
    for way in ["force", "evict", "expire", "steal"] {
        let (store, first) = held(UNLIMITED).await;
        let mut second = Client::new(&store, UNLIMITED);
        let token = second.attempt().await;
        let holder = store.inspect(&first.key).await.unwrap().unwrap();
        assert_eq!((store.len(), holder.fencing), (1, token));
        let listed = store.list("", 10).await.unwrap();
        assert_eq!(listed.len(), 1);
        assert_eq!(listed[0].1.others, 1);
        match way {
            "force" => {
                let forced = store.force_release(&first.key).await.unwrap().unwrap();
                assert_eq!(forced.holder.others, 1);
                assert!(forced.fencing > token);
            }
            "evict" => assert!(store.evict("k")),
            "expire" => assert!(store.expire("k")),
            _ => store.steal("k", "thief", TTL).unwrap(),
        }
        let left = if way == "steal" {
            Ownership::Taken
        } else {
            Ownership::Absent
        };
        for holder in [first, second] {
            let answer = store.release(&holder.key, &holder.owner).await;
            assert_eq!(answer.unwrap(), left, "{way}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_is_not_renewed_is_lost_alone() {
    let (_store, [here, there]) = two_processes();
    let reader = here.lock("k").shared().with_ttl(10 * SECOND);
    let renewed = reader.acquire().await.unwrap();
    let brief = reader.with_renewal(RenewalPolicy::never());
    let brief = brief.acquire().await.unwrap();
    assert_eq!(brief.lost().await, LossReason::Unconfirmed);
    tokio::time::sleep(20 * SECOND).await;
    assert!(renewed.is_held());
    let holder = there.lock("k").status().await.unwrap().unwrap();
    assert_eq!(holder.others, 0);
}
