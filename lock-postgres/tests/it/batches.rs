//! Requests that are ready together.

use futures_util::future::join_all;
use lock_core::{
    AcquireRequest, Attempt, ForceRelease as _, Holder, LockBackend as _, Locks, Owner, Ownership,
};

use crate::support::*;

/// The transactions that have last written the rows.
const COMMITS: &str = "SELECT count(DISTINCT xmin::text) FROM fencelock";

#[tokio::test]
async fn attempts_and_releases_share_their_commits() {
    let (server, backend) = server_and_client().await;
    let (keys, me): (Vec<_>, _) = ((0..100).map(|n| key(&format!("k{n}"))).collect(), owner());
    join_all(keys.iter().map(|key| take(&backend, key, &me))).await;
    // The first request goes out alone.
    assert!(server.sql(COMMITS).parse::<u32>().unwrap() <= 10);
    let released = join_all(keys.iter().map(|key| backend.release(key, &me))).await;
    assert!(
        released
            .into_iter()
            .all(|it| it.unwrap() == Ownership::Held)
    );
    assert!(server.sql(COMMITS).parse::<u32>().unwrap() <= 10);
}

#[tokio::test]
async fn the_locks_of_a_set_share_their_commits() {
    let (server, backend) = server_and_client().await;
    let set = Locks::new(backend)
        .with_ttl(TTL)
        .all((0..1000).map(|n| format!("k{n}")));
    let guard = set.with_op_timeout(30 * SECOND).acquire().await.unwrap();
    assert!(server.sql(COMMITS).parse::<u32>().unwrap() <= 100);
    guard.release().await.unwrap();
    assert!(server.sql(COMMITS).parse::<u32>().unwrap() <= 100);
}

#[tokio::test]
async fn of_the_attempts_for_one_key_in_a_batch_one_is_granted() {
    let (_server, backend) = server_and_client().await;
    let (first, k) = (key("first"), key("k"));
    // Without a row, and with one.
    for _ in 0..2 {
        let owners: Vec<_> = (0..20).map(|_| owner()).collect();
        let attempts = join_all(owners.iter().map(|me| attempt(&backend, &k, me)));
        let (_, answers) = tokio::join!(biased; attempt(&backend, &first, &owners[0]), attempts);
        let is_granted = |it| matches!(it, Attempt::Granted(_));
        let granted: Vec<_> = answers
            .into_iter()
            .map(|it| is_granted(it.unwrap()))
            .collect();
        assert_eq!(granted.iter().filter(|it| **it).count(), 1);
        let released = join_all(owners.iter().map(|me| backend.release(&k, me))).await;
        let held = released
            .into_iter()
            .map(|it| it.unwrap() == Ownership::Held);
        assert_eq!(held.collect::<Vec<_>>(), granted);
    }
}

#[tokio::test]
async fn a_row_that_is_locked_neither_fails_nor_splits_its_batch() {
    let (server, backend) = server_and_client().await;
    let (keys, me): (Vec<_>, _) = ((0..50).map(|n| key(&format!("k{n}"))).collect(), owner());
    join_all(keys.iter().map(|key| take(&backend, key, &me))).await;
    let mut client = connect(&server.url()).await;
    let transaction = client.transaction().await.unwrap();
    let lock = "SELECT FROM fencelock WHERE key = 'k25' FOR UPDATE";
    transaction.execute(lock, &[]).await.unwrap();
    let released = join_all(keys.iter().map(|key| backend.release(key, &me))).await;
    let next = owner();
    let taken = join_all(keys.iter().map(|key| attempt(&backend, key, &next))).await;
    for (n, (released, taken)) in released.into_iter().zip(taken).enumerate() {
        assert_eq!(released.is_ok(), n != 25, "{n}");
        assert_eq!(
            matches!(taken.unwrap(), Attempt::Granted(_)),
            n != 25,
            "{n}"
        );
    }
    assert!(server.sql(COMMITS).parse::<u32>().unwrap() <= 10);
}

#[tokio::test]
async fn each_read_of_a_batch_has_its_own_result() {
    let (_server, backend) = server_and_client().await;
    // Keys occur several times. The lock `n` has `n` holders, and the lock 0 has no row.
    let numbers = [3, 0, 2, 1, 3, 0, 1];
    let keys = numbers.map(|number| key(&number.to_string()));
    for (number, key) in numbers.iter().zip(&keys).take(4) {
        for _ in 0..*number {
            let holder = Owner::fresh(Some(key.as_str())).unwrap();
            let request = AcquireRequest::new(key, &holder, TTL).with_at_most(*number);
            backend.try_acquire(request).await.unwrap();
        }
    }
    let describe = |holder: Holder| (holder.label.unwrap(), holder.others + 1);
    let expected = numbers.map(|number| (number > 0).then(|| (number.to_string(), number)));
    let holders = join_all(keys.iter().map(|key| backend.inspect(key))).await;
    let holders = holders
        .into_iter()
        .map(|holder| holder.unwrap().map(describe));
    assert_eq!(Vec::from_iter(holders), expected);
    let locks = join_all(keys.iter().map(|key| backend.details(key))).await;
    let holders = locks
        .into_iter()
        .map(|lock| lock.unwrap().holder().map(describe));
    assert_eq!(Vec::from_iter(holders), expected);
}

#[tokio::test]
async fn a_failed_statement_fails_each_read_of_its_batch() {
    let (server, backend) = server_and_client().await;
    server.sql("DROP TABLE fencelock");
    let notes = ["done1", "done2"].map(|kind| key("job").__helper(kind).unwrap());
    for holder in join_all(notes.iter().map(|note| backend.inspect(note))).await {
        assert_says(&holder.unwrap_err(), "fencelock");
    }
}
