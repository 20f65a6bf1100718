//! The collection: its creation, its documents, its cleanup, and the layouts that are rejected.

use std::assert_matches;

use futures_util::future::join_all;
use lock_core::backend::force::Verdict;
use lock_core::{BackendErrorKind, ForceRelease as _, LockKey, Locks};
use lock_mongodb::MongodbBackend;
use lock_testkit::eventually;
use lock_testkit::server::MongodbServer;
use mongodb::bson::{DateTime, Document, doc};

use crate::support::{SECOND, SET, documents, locks, needs_server, new_name};

const DAY_IN_MS: i64 = 86_400_000;

/// The URL of a new collection on the shared set, and its name.
fn new_collection() -> (String, String) {
    let name = new_name();
    (format!("{}&collection={name}", SET.url()), name)
}

async fn created() -> (String, String) {
    let (url, name) = new_collection();
    let backend = MongodbBackend::connect(&url).await.unwrap();
    backend.create_collection().await.unwrap();
    (url, name)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_collection_is_named_and_the_same_client_works_after_its_creation() {
    needs_server!();
    let (url, _) = new_collection();
    let lock = locks(&url).await.lock("k");
    let error = lock.try_acquire().await.unwrap_err();
    assert!(
        !error.is_retryable() && error.to_string().contains("fencelock init"),
        "{error}"
    );
    // Jobs and candidates wait for a migration only if they know this cause.
    assert_matches!(error, lock_core::LockError::Backend { source, .. }
        if source.known_cause() == Some(lock_core::backend::BackendErrorCause::MissingTable));

    let backend = MongodbBackend::connect(&url).await.unwrap();
    for _ in 0..2 {
        backend.create_collection().await.unwrap();
    }
    lock.try_acquire().await.unwrap().release().await.unwrap();
    let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
    assert!(
        findings.iter().all(|it| it.verdict == Verdict::Passed),
        "{findings:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_create_the_collection_at_the_same_time_all_succeed() {
    needs_server!();
    for _ in 0..5 {
        let (url, _) = new_collection();
        let backends = join_all((0..4).map(|_| MongodbBackend::connect(&url))).await;
        join_all(backends.into_iter().enumerate().map(async |(n, backend)| {
            let backend = backend.unwrap();
            backend.create_collection().await.unwrap();
            let guard = Locks::new(backend).lock(n.to_string()).acquire().await;
            guard.unwrap().release().await.unwrap();
        }))
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_on_which_locks_would_break_is_refused() {
    needs_server!();
    let index = |mut options: Document| {
        options.extend(doc! { "name": "theirs", "key": { "written": 1 } });
        doc! { "indexes": [options] }
    };
    for (command, options, flaw) in [
        (
            "create",
            doc! { "collation": { "locale": "en", "strength": 2 } },
            "collation",
        ),
        ("create", doc! { "capped": true, "size": 4096 }, "capped"),
        ("create", doc! { "viewOn": "fencelock" }, "view"),
        (
            "create",
            doc! { "timeseries": { "timeField": "written" } },
            "time series",
        ),
        (
            "createIndexes",
            index(doc! { "expireAfterSeconds": 60 }),
            "TTL index",
        ),
        (
            "createIndexes",
            index(doc! { "unique": true }),
            "unique index",
        ),
    ] {
        let (url, name) = new_collection();
        let mut command = doc! { command: name };
        command.extend(options);
        SET.members[0].run("shop", command);
        let error = locks(&url).await.lock("k").try_acquire().await.unwrap_err();
        let text = error.to_string();
        assert!(
            !error.is_retryable() && text.contains(flaw) && text.contains("drop the collection"),
            "{text}"
        );
        let backend = MongodbBackend::connect(&url).await.unwrap();
        let error = backend.create_collection().await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
        assert!(
            findings
                .iter()
                .any(|it| it.is_failure() && it.text.contains(flaw))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cleanup_is_added_to_a_collection_of_locks_and_not_to_one_with_other_data() {
    needs_server!();
    for has_data in [false, true] {
        let (url, name) = new_collection();
        SET.members[0].run("shop", doc! { "create": &name });
        let guard = locks(&url).await.lock("k").try_acquire().await.unwrap();
        guard.release().await.unwrap();
        if has_data {
            let order = doc! { "delete_after": DateTime::from_millis(0) };
            SET.members[0].run("shop", doc! { "insert": &name, "documents": [order] });
        }
        let backend = MongodbBackend::connect(&url).await.unwrap();
        let created = backend.create_collection().await;
        assert_eq!(created.is_err(), has_data, "{created:?}");
        let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
        let lacks_index = findings.iter().any(|it| it.text.contains("TTL index"));
        assert_eq!(lacks_index, has_data, "{findings:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_labels_stay_text() {
    needs_server!();
    let (url, collection) = created().await;
    let (ours, theirs) = (locks(&url).await, locks(&url).await);
    let operator = MongodbBackend::connect(&url).await.unwrap();
    let names = [
        "$$NOW", "$record", "$where", ".*", "Job", "a.$b", "a.b", "job",
    ];
    let mut guards = Vec::new();
    for name in names {
        guards.push(
            ours.lock(name)
                .with_label(name)
                .try_acquire()
                .await
                .unwrap(),
        );
        assert!(theirs.lock(name).try_acquire().await.unwrap_err().is_busy());
        let holder = theirs.lock(name).status().await.unwrap().unwrap();
        assert_eq!(holder.label.as_deref(), Some(name));
    }
    let listed = async |prefix| {
        let held = operator.list(prefix, 100).await.unwrap();
        Vec::from_iter(held.iter().map(|(key, _)| key.as_str().to_owned()))
    };
    assert_eq!(listed("").await, names);
    assert_eq!(listed("$r").await, ["$record"]);
    assert_eq!(listed(".").await, [".*"]);
    assert_eq!(listed("a.").await, ["a.$b", "a.b"]);
    assert_eq!(documents(&SET.members[0], &collection).len(), names.len());
}

/// This is the stored format.
#[tokio::test(flavor = "multi_thread")]
async fn a_document_is_deleted_a_day_after_its_lock_has_ended() {
    needs_server!();
    let server = MongodbServer::start();
    server.run(
        "admin",
        doc! { "setParameter": 1, "ttlMonitorSleepSecs": 1 },
    );
    let backend = MongodbBackend::connect(server.url()).await.unwrap();
    backend.create_collection().await.unwrap();
    let locks = locks(server.url()).await;
    let kept = locks.lock("kept").try_acquire().await.unwrap();
    kept.keep_for(7200 * SECOND).await.unwrap();
    let old = locks.lock("old");
    let guard = old.try_acquire().await.unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();

    let stays = |document: &Document| {
        let fields = Vec::from_iter(document.keys().map(String::as_str));
        assert_eq!(
            fields,
            ["_id", "record", "version", "written", "delete_after"]
        );
        assert!(document.get_i64("version").is_ok());
        assert!(
            document
                .get_str("record")
                .unwrap()
                .contains(r#""fencelock":1"#)
        );
        let time = |field| document.get_datetime(field).unwrap().timestamp_millis();
        time("delete_after") - time("written")
    };
    let stay = Vec::from_iter(documents(&server, "fencelock").iter().map(stays));
    assert!(
        (7_000_000..=7_300_000).contains(&(stay[0] - DAY_IN_MS)),
        "{stay:?}"
    );
    assert_eq!(stay[1], DAY_IN_MS);

    let aged = doc! { "$set": { "delete_after": DateTime::from_millis(0) } };
    let statement = doc! { "q": { "_id": "old" }, "u": aged };
    server.run(
        "shop",
        doc! { "update": "fencelock", "updates": [statement] },
    );
    let is_deleted = async || documents(&server, "fencelock").len() == 1;
    eventually("the server deletes the old document", is_deleted).await;
    assert!(old.try_acquire().await.unwrap().fencing_token() > token);
}
