//! `grant.sql`, for an attempt that goes alone.

use lock_core::backend::UNLIMITED;
use lock_core::{AcquireRequest, Attempt, Busy, LockBackend as _, Owner};
use lock_postgres::PostgresBackend;

use super::{Scene, turn};
use crate::support::*;

/// The response to an attempt that the short statement must not grant, and that changes no row.
async fn refusal(scene: &Scene) -> Busy {
    let (before, me) = (scene.rows(), owner());
    scene.forget();
    let refusal = busy(&scene.backend, AcquireRequest::new(&scene.key, &me, TTL)).await;
    assert!(scene.statements().starts_with("grant acquire"));
    assert_eq!(scene.rows(), before);
    refusal
}

#[tokio::test]
async fn a_new_released_or_expired_row_gets_the_owner_the_ttl_and_a_greater_token() {
    for server in [super::migrated_server(), unmigrated_server()] {
        let (scene, mut last) = (Scene::on(server).await, 0);
        for change in [
            "DELETE FROM fencelock",
            "UPDATE fencelock SET owner = NULL",
            "DELETE FROM fencelock",
            "UPDATE fencelock SET ends = now()",
            // As after the server's clock was set back.
            "UPDATE fencelock SET ends = now(), token = token + 1e12",
        ] {
            scene.server.sql(change);
            let stored = scene.server.sql("SELECT token FROM fencelock");
            let me = owner();
            let token = take(&scene.backend, &scene.key, &me).await.get();
            assert!(token > last.max(stored.parse().unwrap_or(0)), "{change}");
            last = token;
            let row = "SELECT encode(owner, 'escape') || ' ' || token FROM fencelock \
                       WHERE ends - now() BETWEEN '200 s' AND '300 s'";
            assert_eq!(scene.server.sql(row), format!("{} {token}", me.expose()));
        }
        assert_eq!(scene.statements(), "grant grant grant grant grant");
        assert_eq!(scene.is_durable("grant"), "t");
    }
}

#[tokio::test]
async fn a_repeated_attempt_gets_the_same_token_and_changes_nothing() {
    let (scene, me) = (Scene::new().await, owner());
    let token = take(&scene.backend, &scene.key, &me).await;
    let before = scene.rows();
    assert_eq!(take(&scene.backend, &scene.key, &me).await, token);
    assert_eq!(scene.statements(), "grant grant acquire");
    assert_eq!(scene.rows(), before);
}

#[tokio::test]
async fn a_miss_names_the_holder() {
    let (scene, holder) = (Scene::new().await, owner());
    take(&scene.rival().await, &scene.key, &holder).await;
    let refusal = refusal(&scene).await;
    assert_eq!(refusal.holder.id, Some(Owner::id_of(holder.expose())));
    assert!(refusal.place.is_some());
}

#[tokio::test]
async fn an_attempt_does_not_overtake_a_waiter() {
    let (scene, holder) = (Scene::new().await, owner());
    let rival = scene.rival().await;
    take(&rival, &scene.key, &holder).await;
    scene.add_waiter().await;
    rival.release(&scene.key, &holder).await.unwrap();
    refusal(&scene).await;
}

#[tokio::test]
async fn readers_are_replaced_only_after_their_entries_have_ended() {
    let mut scene = Scene::new().await;
    for has_ended in [false, true] {
        let (rival, reader) = (scene.rival().await, owner());
        let request = AcquireRequest::new(&scene.key, &reader, TTL).with_at_most(UNLIMITED);
        rival.try_acquire(request).await.unwrap();
        if has_ended {
            scene.server.sql("UPDATE fencelock SET ends = now()");
            take(&scene.backend, &scene.key, &owner()).await;
            assert_eq!(scene.statements(), "attempt grant");
            let holders = "SELECT count(holders) FROM fencelock";
            assert_eq!(scene.server.sql(holders), "0");
        } else {
            refusal(&scene).await;
            scene.start_again().await;
        }
    }
}

#[tokio::test]
async fn a_checked_transaction_or_another_row_lock_keeps_a_free_lock_busy() {
    let mut scene = Scene::new().await;
    let session = connect(&scene.server.url()).await;
    // The check takes the first of these row locks.
    for strength in ["KEY SHARE", "SHARE"] {
        let lock = format!("BEGIN; SELECT FROM fencelock FOR {strength}");
        session.batch_execute(&lock).await.unwrap();
        let before = scene.rows();
        let answer = attempt(&scene.backend, &scene.key, &owner()).await;
        assert!(!matches!(answer, Ok(Attempt::Granted(_))), "{strength}");
        // A statement that waits for the row fails, and is not recorded.
        assert!(scene.statements().starts_with("grant acquire"));
        assert_eq!(scene.rows(), before);
        session.batch_execute("COMMIT").await.unwrap();
        scene.start_again().await;
    }
}

#[tokio::test]
async fn a_snapshot_from_before_the_grant_does_not_pass_the_check() {
    let (scene, me) = (Scene::new().await, owner());
    let token = take(&scene.backend, &scene.key, &me).await.get();
    let session = connect(&scene.server.url()).await;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    session.batch_execute(begin).await.unwrap();
    scene.backend.release(&scene.key, &me).await.unwrap();
    take(&scene.backend, &scene.key, &owner()).await;
    assert_eq!(scene.statements(), "grant free_uncontended grant");
    let (key, token) = (b"k".as_slice(), i64::try_from(token).unwrap());
    let checked = session
        .execute(PostgresBackend::CHECK, &[&key, &token])
        .await;
    assert_eq!(checked.unwrap_err().code().unwrap().code(), "40001");
}

#[tokio::test]
async fn an_attempt_that_loses_the_race_for_a_new_or_expired_row_is_busy() {
    let mut scene = Scene::new().await;
    for change in [
        "DELETE FROM fencelock",
        "UPDATE fencelock SET owner = 'expired'",
    ] {
        scene.server.sql(change);
        let (rival, winner, me) = (scene.rival().await, owner(), owner());
        let mine = busy(&scene.backend, AcquireRequest::new(&scene.key, &me, TTL));
        let theirs = take(&rival, &scene.key, &winner);
        let (refusal, token) = scene.race("grant", mine, theirs).await;
        assert_eq!(refusal.holder.fencing, Some(token), "{change}");
        scene.start_again().await;
    }
}

#[tokio::test]
async fn a_row_that_is_created_checked_and_released_during_the_attempt_stays_blocked() {
    let scene = Scene::new().await;
    scene.server.sql("DELETE FROM fencelock");
    let (rival, me) = (scene.rival().await, owner());
    let session = connect(&scene.server.url()).await;
    let mine = busy(&scene.backend, AcquireRequest::new(&scene.key, &me, TTL));
    let theirs = async {
        let holder = owner();
        take(&rival, &scene.key, &holder).await;
        let check = "BEGIN; SELECT FROM fencelock FOR KEY SHARE";
        session.batch_execute(check).await.unwrap();
        rival.release(&scene.key, &holder).await.unwrap();
    };
    let (refusal, ()) = scene.race("grant", mine, theirs).await;
    assert_says(&refusal.holder, "a transaction");
}

#[tokio::test]
async fn a_process_with_only_uncontended_locks_notices_the_migration() {
    let (scene, holder) = (Scene::on(unmigrated_server()).await, owner());
    scene.server.sql(PostgresBackend::MIGRATION);
    turn(&scene.backend, &scene.key).await;
    take(&scene.backend, &scene.key, &holder).await;
    assert_eq!(scene.statements(), "grant free_uncontended grant");
    // Only the statements for a migrated table see the waiter.
    scene.add_waiter().await;
    scene.backend.release(&scene.key, &holder).await.unwrap();
    assert!(scene.statements().ends_with("free_uncontended release"));
}
