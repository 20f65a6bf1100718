//! Many tasks of one process on one lock, and the short statements.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::UNLIMITED;
use lock_core::{AcquireRequest, Attempt, LockBackend as _, Ownership, Place};

use crate::support::*;

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn a_crowd_shares_its_writes_and_gets_as_many_grants_as_fit() {
    let (server, backend) = server_and_client().await;
    let transactions = || server.sql("SELECT txid_current()").parse::<u64>().unwrap();
    for (limit, holders) in [(UNLIMITED, 300), (70, 70)] {
        let (key, before) = (key(&limit.to_string()), transactions());
        let owners: Vec<_> = (0..300).map(|_| owner()).collect();
        let join =
            |it| backend.try_acquire(AcquireRequest::new(&key, it, LONG).with_at_most(limit));
        // Each attempt has a copy.
        let answers = join_all(owners.iter().chain(&owners).map(join)).await;
        let granted = answers
            .iter()
            .filter(|it| matches!(it, Ok(Attempt::Granted(_))));
        assert_eq!(granted.count(), 2 * holders);
        let answers = join_all(owners.iter().map(|it| backend.release(&key, it))).await;
        let released = answers
            .iter()
            .filter(|it| matches!(it, Ok(Ownership::Held)));
        assert_eq!(released.count(), holders);
        assert!(transactions() - before < 30);
    }
}

#[tokio::test]
async fn a_woken_waiter_passes_no_holder_no_earlier_waiter_and_no_checked_transaction() {
    let ((server, backend), key) = (server_and_client().await, key("k"));
    let woken = async |place: &str, owner| {
        let place = Place::new(place);
        let mut request = AcquireRequest::new(&key, owner, LONG).with_place(Some(&place));
        (request.park_for, request.max_silence) = (Some(LONG), LONG);
        match backend.try_acquire(request).await.unwrap() {
            Attempt::Granted(grant) => grant.fencing.map(|it| it.last()),
            Attempt::Busy(_) => None,
        }
    };
    let [holder, first, second] = [(); 3].map(|()| owner());
    take(&backend, &key, &holder).await;
    assert_eq!(
        [woken("2", &second).await, woken("1", &first).await],
        [None; 2]
    );
    let session = connect(&server.url()).await;
    session
        .batch_execute("BEGIN; SELECT FROM fencelock FOR KEY SHARE")
        .await
        .unwrap();
    assert_eq!(
        backend.release(&key, &holder).await.unwrap(),
        Ownership::Held
    );
    assert_eq!(woken("1", &first).await, None);
    session.batch_execute("COMMIT").await.unwrap();
    assert_eq!(woken("2", &second).await, None);
    let token = woken("1", &first).await;
    assert!(token.is_some() && woken("1", &first).await == token);
    assert_eq!(
        backend.release(&key, &holder).await.unwrap(),
        Ownership::Taken
    );
    backend.release(&key, &first).await.unwrap();
    assert!(woken("2", &second).await > token);
    assert_eq!(server.sql("SELECT count(waiters) FROM fencelock"), "0");
}
