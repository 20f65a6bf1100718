//! Locks with several holders: what the conformance suite does not test. In virtual time.

use std::time::Duration;

use lock_core::backend::UNLIMITED;
use lock_core::{
    ForceRelease, LockBackend, LockGuard, Locks, LossReason, Ownership, RenewalPolicy,
};
use lock_memory::{MemoryBackend, lock_core};

use crate::queue::{Client, TTL, held};

const SECOND: Duration = Duration::from_secs(1);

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
