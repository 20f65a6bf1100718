//! Members that cannot grant a lock: a primary without its majority, and a secondary.

use std::assert_matches;

use lock_core::{LockError, Locks};
use lock_mongodb::MongodbBackend;
use tokio::task::block_in_place;

use crate::support::{SECOND, SET, WEAK, documents, locks, needs_server, start_set};

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_without_its_majority_grants_nothing_and_the_error_says_so() {
    needs_server!();
    let mut set = start_set();
    let url = set.members[0].url() + WEAK;
    let client = Locks::new(MongodbBackend::connect(&url).await.unwrap());
    let patient = locks(&url).await;
    // The next attempt for this lock is a write without a read.
    let known = patient.lock("known");
    known.acquire().await.unwrap().release().await.unwrap();

    set.members[1..].iter_mut().for_each(|member| member.stop());
    let new = patient.lock("new");
    let with_default_timeout = client.lock("other");
    let attempts = [&known, &new, &with_default_timeout].map(|lock| lock.try_acquire());
    for attempt in futures_util::future::join_all(attempts).await {
        let error = attempt.unwrap_err();
        assert!(error.is_retryable() && !error.is_busy(), "{error}");
        assert!(error.to_string().contains("majority"), "{error}");
    }
    assert!(set.members[0].is_primary());
    let records = documents(&set.members[0], "fencelock");
    assert!(records[0].get_str("record").unwrap().contains("owner"));
    let status = patient.lock("known").status().await;
    assert!(status.is_err(), "no majority has this entry: {status:?}");

    block_in_place(|| set.members[1].restart());
    let next = locks(&url).await.lock("new").with_wait(60 * SECOND);
    next.acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_is_refused_and_the_error_says_what_to_do() {
    needs_server!();
    let url = SET.members[1].url() + WEAK;
    let lazy = Locks::new(MongodbBackend::builder(&url).connect_lazy().unwrap());
    let lock = lazy.lock("k").with_op_timeout(20 * SECOND);
    let error = lock.try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Backend { .. });
    assert!(error.is_retryable(), "it may be elected: {error}");
    assert!(
        error.to_string().contains("without directConnection"),
        "{error}"
    );

    // Without that option, the driver finds the primary.
    let found = locks(url.replace("directConnection=true", "directConnection=false")).await;
    drop(
        found
            .lock("through a secondary")
            .try_acquire()
            .await
            .unwrap(),
    );
}
