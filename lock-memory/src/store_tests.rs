//! Details of this store, in virtual time. lock-testkit tests what all backends have in common.

use tokio::time::sleep;

use super::*;
use crate::MemoryBackend;
use crate::shard::MIN_SWEEP;
use lock_core::backend::{LockBackend, Wakeups};

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

fn owner() -> Owner {
    Owner::fresh(None).unwrap()
}

fn acquire(store: &Store, key: &LockKey, owner: &Owner, ttl: Duration) -> Attempt {
    store
        .try_acquire(&AcquireRequest::new(key, owner, ttl))
        .unwrap()
}

fn is_granted(attempt: &Attempt) -> bool {
    matches!(attempt, Attempt::Granted(_))
}

#[tokio::test(start_paused = true)]
async fn an_entry_lasts_exactly_its_ttl() {
    let (store, key, a, b) = (Store::default(), key("k"), owner(), owner());
    assert!(is_granted(&acquire(&store, &key, &a, SECOND)));
    sleep(SECOND - MILLISECOND).await;
    assert!(!is_granted(&acquire(&store, &key, &b, SECOND)));
    sleep(MILLISECOND).await;
    assert_eq!((store.inspect(&key), store.len()), (None, 0));
    assert_eq!(store.release(&key, &a), Ownership::Absent);
    assert!(is_granted(&acquire(&store, &key, &b, SECOND)));
}

#[tokio::test(start_paused = true)]
async fn expired_entries_of_unused_keys_are_deleted() {
    let store = Store::default();
    let held = |store: &Store| -> usize {
        store
            .shards
            .0
            .iter()
            .map(|shard| lock(shard).entries.len())
            .sum()
    };
    for round in 0..20 {
        for n in 0..1000 {
            acquire(&store, &key(&format!("{round}:{n}")), &owner(), SECOND);
        }
        sleep(2 * SECOND).await;
    }
    assert_eq!(store.len(), 0);
    // The entries of the last round, and at most as many that no sweep has seen yet.
    assert!(
        held(&store) <= 2000 + SHARDS * MIN_SWEEP,
        "{} entries",
        held(&store)
    );
}

#[tokio::test(start_paused = true)]
async fn a_sweep_keeps_locks_that_are_held() {
    let store = Store::default();
    for n in 0..5000 {
        acquire(&store, &key(&n.to_string()), &owner(), 3600 * SECOND);
    }
    assert_eq!(store.len(), 5000);
}

#[test]
fn running_out_of_fencing_tokens_is_an_error_and_leaves_no_entry() {
    let (store, key) = (Store::default(), key("k"));
    store.newest.store(TOKENS_END - 3, Ordering::Relaxed);
    let (a, b) = (owner(), owner());
    let request = AcquireRequest::new(&key, &a, SECOND);
    let error = store.try_acquire(&request.with_tokens(3)).unwrap_err();
    assert_eq!(
        error.kind(),
        lock_core::backend::BackendErrorKind::Permanent
    );
    assert_eq!(store.inspect(&key), None, "a lock without an owner");
    let Attempt::Granted(grant) = acquire(&store, &key, &b, SECOND) else {
        panic!("busy")
    };
    assert_eq!(grant.fencing.unwrap().last().get(), TOKENS_END - 2);
    store.newest.store(u64::MAX, Ordering::Relaxed);
    assert!(store.reserve(64).is_err(), "no overflow");
}

#[test]
fn a_poisoned_mutex_stays_usable() {
    let (store, key) = (Store::default(), key("k"));
    let poison = || {
        let _guard = store.shard(&key);
        panic!("on purpose");
    };
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(poison)).unwrap_err();
    assert!(is_granted(&acquire(&store, &key, &owner(), SECOND)));
}

#[test]
fn the_entry_of_an_exclusive_lock_is_small() {
    assert!(size_of::<Entry>() <= 96, "{}", size_of::<Entry>());
}

#[tokio::test]
async fn dropping_subscriptions_frees_their_memory() {
    let (backend, key) = (MemoryBackend::new(), key("k"));
    let keys = || backend.store.shard(&key).waiters.len();
    let mut first = backend.subscribe(&key, None).await.unwrap();
    let second = backend.subscribe(&key, None).await.unwrap();
    drop(second);
    assert_eq!(keys(), 1);
    backend.steal("k", "other", 60 * SECOND).unwrap();
    assert!(backend.evict("k"));
    first.notified().await;
    drop(first);
    assert_eq!(keys(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_expiry_wakes_no_waiter() {
    let (backend, key) = (MemoryBackend::new(), key("k"));
    let mut wakeup = backend.subscribe(&key, None).await.unwrap();
    acquire(&backend.store, &key, &owner(), SECOND);
    assert!(backend.expire("k"));
    assert!(!backend.expire("k"), "it is gone already");
    assert!(
        tokio::time::timeout(SECOND, wakeup.notified())
            .await
            .is_err()
    );
}

#[test]
fn a_clone_uses_the_same_store() {
    let backend = MemoryBackend::new();
    backend.steal("k", "x", 60 * SECOND).unwrap();
    assert_eq!(Clone::clone(&backend).len(), 1);
    assert!(MemoryBackend::new().is_empty());
    assert!(backend.wakeups().is_some() && backend.capabilities().wakeups);
}

#[tokio::test]
async fn debug_shows_no_owner() {
    let (backend, key, holder) = (MemoryBackend::new(), key("k"), owner());
    acquire(&backend.store, &key, &holder, SECOND);
    assert!(!format!("{backend:?} {:?}", backend.inspect(&key).await).contains(holder.expose()));
}
