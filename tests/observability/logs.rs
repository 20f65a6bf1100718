//! What is logged, and at which level.

use fencelock::Locks;
use lock_testkit::Scripted;
use tokio::time::sleep;

use crate::{Log, MS, ONE_AT_A_TIME, TTL, life};

#[tokio::test(start_paused = true)]
async fn every_event_is_logged_without_the_owner() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, backend) = (Log::default(), Scripted::honest());
    let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::TRACE));
    life(&backend).await;
    drop(tracing);

    let text = log.text();
    for expected in [
        "outcome=\"acquired\"",
        "outcome=\"busy\"",
        "outcome=\"timed_out\"",
        "outcome=\"unknown\"",
        "outcome=\"held\"",
        "outcome=\"failed\"",
        "outcome=\"released\"",
        "a lock was lost",
        "acquire{key=\"secret-name\"}",
        "wait",
    ] {
        assert!(text.contains(expected), "no {expected} in:\n{text}");
    }
    let owners: Vec<_> = backend
        .calls()
        .into_iter()
        .filter_map(|call| call.owner)
        .collect();
    assert!(owners.len() > 5);
    for owner in owners {
        assert!(
            !text.contains(&owner.expose()[..32]),
            "an owner in:\n{text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn keys_are_logged_at_level_debug_only() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let log = Log::default();
    let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::INFO));
    life(&Scripted::honest()).await;
    drop(tracing);
    let text = log.text();
    assert!(text.contains("a lock was lost"), "{text}");
    assert!(!text.contains("secret-name"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn dropped_calls_and_guards_are_logged() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (log, backend) = (Log::default(), Scripted::honest());
    let tracing = tracing::subscriber::set_default(log.subscriber(tracing::Level::TRACE));
    let locks = Locks::new(backend.clone()).with_ttl(TTL);
    let guard = locks.lock("k").acquire().await.unwrap();
    assert!(
        tokio::time::timeout(50 * MS, locks.lock("k").acquire())
            .await
            .is_err()
    );
    assert!(!log.text().contains("outcome=\"released\""));
    drop(guard);
    sleep(TTL).await;
    drop(tracing);
    let text = log.text();
    assert!(text.contains("outcome=\"cancelled\""), "{text}");
    assert!(text.contains("outcome=\"released\""), "{text}");
}
