//! `free_uncontended.sql` and `free_batch.sql`. Most tests run with each of them.

use futures_util::future::join_all;
use lock_core::backend::UNLIMITED;
use lock_core::{AcquireRequest, BackendError, LockBackend as _, Owner, Ownership};

use super::{Scene, migrated_server, turn_in_batches};
use crate::support::*;

const ALONE: &str = "free_uncontended";
const IN_BATCH: &str = "free_batch";

/// The messages of a release without waiters. The payload is the hash of the key `k`.
const FOR_ALL: &str = "fencelock af63e64c8601fd8a";

/// The messages of a release that wakes the waiter with the place 1.
const FOR_WAITER: &str =
    "fencelock_N af63e64c8601fd8a 1, fencelock af63e64c8601fd8a 0, fencelock af63e64c8601fd8a";

/// Releases the lock of the scene, beginning with the statement `name`.
async fn release(scene: &Scene, name: &str, owner: &Owner) -> Result<Ownership, BackendError> {
    let release = scene.backend.release(&scene.key, owner);
    if name == ALONE {
        return release.await;
    }
    // A release joins a batch while another one has no response.
    let absent = key("absent");
    tokio::join!(biased; scene.backend.release(&absent, owner), release).1
}

fn messages(scene: &Scene) -> String {
    scene.server.sql(
        "SELECT string_agg(regexp_replace(channel, '[0-9]+', 'N') || ' ' || payload, ', ' \
         ORDER BY number) FROM messages",
    )
}

#[tokio::test]
async fn a_release_keeps_the_token_tells_all_and_does_not_wait_for_the_disk() {
    for server in [migrated_server(), unmigrated_server()] {
        let (scene, me) = (Scene::on(server).await, owner());
        for name in [ALONE, IN_BATCH] {
            let token = take(&scene.backend, &scene.key, &me).await.get();
            scene.forget();
            assert_eq!(release(&scene, name, &me).await.unwrap(), Ownership::Held);
            assert_eq!(scene.is_durable(name), "f");
            assert_eq!(messages(&scene), FOR_ALL, "{name}");
            let row = "SELECT token FROM fencelock \
                       WHERE owner IS NULL AND now() - ends BETWEEN '0 s' AND '100 s'";
            assert_eq!(scene.server.sql(row), token.to_string(), "{name}");
        }
    }
}

#[tokio::test]
async fn a_backend_without_wakeups_sends_no_message() {
    let (mut scene, me) = (Scene::new().await, owner());
    scene.backend = scene.backend.clone().without_wakeups();
    for name in [ALONE, IN_BATCH] {
        take(&scene.backend, &scene.key, &me).await;
        assert_eq!(release(&scene, name, &me).await.unwrap(), Ownership::Held);
        assert_eq!(scene.is_durable(name), "f");
        assert_eq!(messages(&scene), "", "{name}");
    }
}

#[tokio::test]
async fn a_release_of_a_lost_lock_says_why_and_changes_nothing() {
    let mut scene = Scene::new().await;
    for name in [ALONE, IN_BATCH] {
        for (change, expected) in [
            ("UPDATE fencelock SET owner = 'other'", Ownership::Taken),
            ("UPDATE fencelock SET owner = NULL", Ownership::Absent),
            ("UPDATE fencelock SET ends = now()", Ownership::Absent),
            ("DELETE FROM fencelock", Ownership::Absent),
        ] {
            let me = owner();
            take(&scene.backend, &scene.key, &me).await;
            scene.server.sql(change);
            let before = scene.rows();
            let answer = release(&scene, name, &me).await.unwrap();
            assert_eq!(answer, expected, "{name}: {change}");
            assert!(scene.statements().contains(name));
            assert_eq!((scene.rows(), messages(&scene)), (before, String::new()));
            scene.start_again().await;
        }
    }
}

#[tokio::test]
async fn a_waiter_is_woken_and_the_next_release_does_not_miss() {
    let mut scene = Scene::new().await;
    for name in [ALONE, IN_BATCH] {
        let me = owner();
        take(&scene.backend, &scene.key, &me).await;
        scene.add_waiter().await;
        assert_eq!(release(&scene, name, &me).await.unwrap(), Ownership::Held);
        assert!(scene.statements().contains(name));
        assert_eq!(messages(&scene), FOR_WAITER, "{name}");
        scene.forget();
        release(&scene, name, &me).await.unwrap();
        assert!(!scene.statements().contains(name));
        scene.start_again().await;
    }
}

#[tokio::test]
async fn a_waiter_that_arrives_during_the_release_is_woken() {
    let mut scene = Scene::new().await;
    for name in [ALONE, IN_BATCH] {
        let me = owner();
        take(&scene.backend, &scene.key, &me).await;
        let (released, ()) =
            Box::pin(scene.race(name, release(&scene, name, &me), scene.add_waiter())).await;
        assert_eq!(released.unwrap(), Ownership::Held);
        assert_eq!(messages(&scene), FOR_WAITER, "{name}");
        // The miss has locked the row, and keeps it until its commit.
        assert_eq!(scene.is_durable(name), "f");
        scene.start_again().await;
    }
}

#[tokio::test]
async fn a_holder_that_arrives_during_the_release_keeps_the_lock() {
    let mut scene = Scene::new().await;
    for name in [ALONE, IN_BATCH] {
        let (rival, me, next) = (scene.rival().await, owner(), owner());
        take(&scene.backend, &scene.key, &me).await;
        let hand_over = AcquireRequest::new(&scene.key, &next, TTL).with_from(Some(&me));
        let hand_over = rival.try_acquire(hand_over);
        let (released, _) = scene
            .race(name, release(&scene, name, &me), hand_over)
            .await;
        assert_eq!(released.unwrap(), Ownership::Taken, "{name}");
        assert_eq!(scene.server.sql("SELECT count(owner) FROM fencelock"), "1");
        scene.start_again().await;
    }
}

#[tokio::test]
async fn the_release_of_a_reader_leaves_the_other_readers() {
    let mut scene = Scene::new().await;
    for name in [ALONE, IN_BATCH] {
        // The backend of the scene does not know that the lock is shared.
        let (rival, readers) = (scene.rival().await, [owner(), owner()]);
        for reader in &readers {
            let request = AcquireRequest::new(&scene.key, reader, TTL).with_at_most(UNLIMITED);
            rival.try_acquire(request).await.unwrap();
        }
        let released = release(&scene, name, &readers[0]).await;
        assert_eq!(released.unwrap(), Ownership::Held);
        assert!(scene.statements().contains(name));
        let left = rival.inspect(&scene.key).await.unwrap().unwrap();
        let expected = Some(Owner::id_of(readers[1].expose()));
        assert_eq!((left.id, left.others), (expected, 0));
        scene.start_again().await;
    }
}

#[tokio::test]
async fn a_checked_transaction_does_not_delay_a_release_and_a_locked_row_fails_it() {
    let mut scene = Scene::new().await;
    let session = connect(&scene.server.url()).await;
    for name in [ALONE, IN_BATCH] {
        for (strength, holders) in [("KEY SHARE", "0"), ("UPDATE", "1")] {
            let me = owner();
            take(&scene.backend, &scene.key, &me).await;
            let lock = format!("BEGIN; SELECT FROM fencelock FOR {strength}");
            session.batch_execute(&lock).await.unwrap();
            match release(&scene, name, &me).await {
                Ok(answer) => assert_eq!((answer, holders), (Ownership::Held, "0")),
                Err(error) => assert!(holders == "1" && !error.may_have_been_applied(), "{error}"),
            }
            let held = scene.server.sql("SELECT count(owner) FROM fencelock");
            assert_eq!(held, holders, "{name}: {strength}");
            session.batch_execute("COMMIT").await.unwrap();
            scene.start_again().await;
        }
    }
}

#[tokio::test]
async fn each_release_of_a_batch_gets_its_own_answer_and_the_misses_share_a_statement() {
    let (scene, me) = (Scene::new().await, owner());
    let backend = &scene.backend;
    let keys: Vec<_> = (0..40).map(|n| key(&format!("k{n}"))).collect();
    turn_in_batches(backend, &keys, &me).await;
    join_all(keys.iter().map(|key| take(backend, key, &me))).await;
    let is_lost = |key: &str| key.ends_with(['3', '4', '7']);
    scene
        .server
        .sql("UPDATE fencelock SET owner = 'other' WHERE encode(key, 'escape') ~ '[347]$'");
    scene.forget();
    // The last release has a copy.
    let keys: Vec<_> = keys.iter().chain(keys.last()).collect();
    let answers = join_all(keys.iter().map(|key| backend.release(key, &me))).await;
    for (key, answer) in keys.iter().zip(answers) {
        let expected = if is_lost(key.as_str()) {
            Ownership::Taken
        } else {
            Ownership::Held
        };
        assert_eq!(answer.unwrap(), expected, "{key:?}");
    }
    assert_eq!(scene.server.sql("SELECT count(owner) FROM fencelock"), "12");
    let statements = scene.statements();
    assert!(statements.contains(IN_BATCH), "{statements}");
    assert!(statements.matches("release").count() <= 3, "{statements}");
}
