//! A replica set loses its primary, or its majority.

use lock_core::{LockError, LockGuard, Locks, Moment};
use lock_mongodb::MongodbBackend;
use lock_testkit::HeldLocks;
use mongodb::bson::doc;
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::support::{SECOND, SET, documents, locks, needs_server, start_set};

/// Each of these would let a failover undo a grant.
const WEAK: &str = "&w=1&journal=false&readPreference=secondary&readConcernLevel=local";

/// Tries each lock in turn until `end`. Returns how often it was busy.
async fn try_to_steal(rival: &Locks, guards: &[LockGuard], end: impl Fn() -> bool) -> usize {
    let mut busy = 0;
    for guard in guards.iter().cycle().take_while(|_| !end()) {
        let attempt = rival.lock(guard.key().name()).try_acquire().await;
        assert!(attempt.is_err() || !guard.is_held(), "two holders");
        busy += usize::from(attempt.unwrap_err().is_busy());
        sleep(SECOND / 20).await;
    }
    busy
}

/// With the default settings of the locks and of MongoDB's elections.
#[tokio::test(flavor = "multi_thread")]
async fn held_locks_outlast_a_killed_primary_and_a_step_down_and_a_rival_gets_none() {
    needs_server!();
    let mut set = start_set();
    set.set_election_timeout(10 * SECOND);
    let connect = async || Locks::new(MongodbBackend::connect(set.url() + WEAK).await.unwrap());
    let (holder, rival) = (connect().await, connect().await);
    let held = HeldLocks::take(&holder, 200, 5 * SECOND).await;
    let outlast_a_ttl = async || {
        let start = Moment::now();
        let stealing = try_to_steal(&rival, held.guards(), || start.elapsed() > 35 * SECOND);
        let (kept, busy) = tokio::join!(held.hold_for(35 * SECOND), stealing);
        assert_eq!(kept, Ok(()));
        assert!(busy > 0, "the rival has not reached the new primary");
    };

    set.members[0].stop();
    outlast_a_ttl().await;
    let second = set.primary();
    block_in_place(|| set.members[0].restart());
    let step_down = doc! { "replSetStepDown": 60, "secondaryCatchUpPeriodSecs": 30 };
    block_in_place(|| set.members[second].run("admin", step_down));
    outlast_a_ttl().await;
    assert_ne!(set.primary(), second);
}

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
    assert!(matches!(error, LockError::Backend { .. }), "{error:?}");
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
