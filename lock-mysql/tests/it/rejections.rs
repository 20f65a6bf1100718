//! Releases that share a statement, of which the server applies only a part.

use futures_util::future::join_all;
use lock_core::{AcquireRequest, ForceRelease as _, LockBackend as _, LockKey, Owner, Ownership};
use lock_mysql::MysqlBackend;

use crate::support::*;

#[tokio::test]
async fn a_release_in_a_partly_applied_batch_is_no_loss() {
    let server = start();
    let backend = MysqlBackend::connect(url(server.port())).await.unwrap();
    let owner = Owner::fresh(None).unwrap();
    let keys = Vec::from_iter((0..10).map(|number| LockKey::new(format!("k{number}")).unwrap()));
    for key in &keys {
        let request = AcquireRequest::new(key, &owner, 300 * SECOND);
        backend.try_acquire(request).await.unwrap();
    }
    // The trigger stands for other clients, whose writes replace the IDs right after each release.
    server.sql(
        r#"USE shop; DELETE FROM fencelock WHERE name = 'k9';
        CREATE TRIGGER later_writes BEFORE UPDATE ON fencelock FOR EACH ROW SET NEW.record =
        JSON_SET(CONVERT(NEW.record USING utf8mb4), '$.writes', JSON_ARRAY("a", "b", "c", "d"))"#,
    );
    let mut results = join_all(keys.iter().map(|key| backend.release(key, &owner))).await;
    assert_eq!(results.pop().unwrap().unwrap(), Ownership::Absent);
    assert!(results.iter().any(Result::is_err), "no batch: {results:?}");
    for result in results {
        match result {
            Ok(ownership) => assert_eq!(ownership, Ownership::Held),
            Err(error) => assert!(error.may_have_been_applied(), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_batch_of_releases_reports_losses_after_other_holders_came_and_went() {
    let backend = MysqlBackend::connect(url(SHARED.port())).await.unwrap();
    let rival = MysqlBackend::connect(url(SHARED.port())).await.unwrap();
    let owner = Owner::fresh(None).unwrap();
    let keys = Vec::from_iter((0..17).map(|number| LockKey::new(("batch", number)).unwrap()));
    for key in &keys {
        let request = AcquireRequest::new(key, &owner, 300 * SECOND);
        backend.try_acquire(request).await.unwrap();
    }
    let mut expected = vec![Ownership::Held; keys.len()];
    for lost in [7, 8] {
        rival.force_release(&keys[lost]).await.unwrap().unwrap();
        for _ in 0..2 {
            let next = Owner::fresh(None).unwrap();
            let request = AcquireRequest::new(&keys[lost], &next, 300 * SECOND);
            rival.try_acquire(request).await.unwrap();
            rival.release(&keys[lost], &next).await.unwrap();
        }
        expected[lost] = Ownership::Absent;
    }
    let results = join_all(keys.iter().map(|key| backend.release(key, &owner))).await;
    assert_eq!(
        Vec::from_iter(results.into_iter().map(Result::unwrap)),
        expected
    );
}
