//! Logins, permissions and TLS.

use std::future::ready;

use lock_core::backend::BackendErrorCause;
use lock_core::backend::force::Finding;
use lock_core::{BackendErrorKind, ForceRelease as _, LockKey, Locks};
use lock_mongodb::MongodbBackend;
use lock_testkit::server::{Authority, Directory, Port};
use mongodb::bson::doc;

use crate::support::{SECOND, SECURE, SET, locks, needs_server, new_name, url_through};

/// The permissions that the guide names.
const ACTIONS: [&str; 4] = ["find", "insert", "update", "listIndexes"];

/// The URL of a new user that may list the collections, and has `actions` on ours.
fn url_with(actions: &[&str]) -> String {
    let name = new_name();
    let on = |collection, actions: &[&str]| {
        doc! { "resource": { "db": "shop", "collection": collection }, "actions": actions }
    };
    let privileges = vec![on("fencelock", actions), on("", &["listCollections"])];
    SECURE.run(
        "shop",
        doc! { "createRole": &name, "privileges": privileges, "roles": [] },
    );
    SECURE.run(
        "shop",
        doc! { "createUser": &name, "pwd": "secret", "roles": [&name] },
    );
    SECURE.url().replace("app:", &format!("{name}:"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_attempt_and_the_diagnosis_name_a_missing_permission() {
    needs_server!();
    for missing in ACTIONS {
        let others = Vec::from_iter(ACTIONS.into_iter().filter(|it| *it != missing));
        let url = url_with(&others);
        let backend = MongodbBackend::connect(&url).await.unwrap();
        let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
        let names_it = |it: &Finding| it.is_failure() && it.text.contains(missing);
        assert!(findings.iter().any(names_it), "{findings:?}");
        let lock = locks(url).await.lock(new_name());
        let error = lock.try_acquire().await.unwrap_err();
        assert!(
            !error.is_retryable() && error.to_string().contains(missing),
            "{error}"
        );
    }
    let lock = locks(url_with(&ACTIONS)).await.lock(new_name());
    lock.try_acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_and_an_unknown_ca_are_permanent_errors_with_their_cause() {
    needs_server!();
    let (directory, url) = (Directory::new(), SECURE.url());
    let other = directory.path().join("other");
    std::fs::write(&other, Authority::new().certificate()).unwrap();
    let (start, _) = url.split_once("&tlsCAFile").unwrap();
    for (url, cause) in [
        (
            SET.url().replace("//", "//app:very-wrong@"),
            BackendErrorCause::Credentials,
        ),
        (
            url.replace("secret", "very-wrong"),
            BackendErrorCause::Credentials,
        ),
        (
            format!("{start}&tlsCAFile={}", other.display()),
            BackendErrorCause::Tls,
        ),
        (
            format!("{start}&tlsCAFile={}.missing", other.display()),
            BackendErrorCause::Tls,
        ),
        (start.to_owned(), BackendErrorCause::Tls),
    ] {
        let error = MongodbBackend::connect(url).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        assert_eq!(error.known_cause(), Some(cause), "{error}");
        let printed = format!("{error:?}");
        assert!(
            !printed.contains("very-wrong") && !printed.contains("secret"),
            "{printed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_gives_the_login_for_a_url_without_one_or_only_the_password() {
    needs_server!();
    for (url, user) in [
        (
            SECURE.url().replace("app:secret@", "") + "&authSource=admin",
            "root",
        ),
        (SECURE.url().replace("app:secret@", ""), "app"),
        (SECURE.url().replace(":secret", ""), ""),
    ] {
        let ask = move || ready(Ok::<_, !>((user.to_owned(), "secret".to_owned())));
        let backend = MongodbBackend::builder(url).with_credentials(ask).connect();
        let locks = Locks::new(backend.await.unwrap()).with_ttl(300 * SECOND);
        let lock = locks.lock(new_name()).with_op_timeout(30 * SECOND);
        lock.try_acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_permission_says_that_the_url_names_no_database() {
    needs_server!();
    let locks = locks(SECURE.url().replace("/shop?", "/?authSource=shop&")).await;
    let error = locks.lock("k").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("names no database"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_after_the_idle_limit_needs_no_login() {
    needs_server!();
    let name = new_name();
    SECURE.run(
        "shop",
        doc! { "createUser": &name, "pwd": "secret", "roles": ["readWrite"] },
    );
    let url = SECURE.url().replace("app:", &format!("{name}:")) + "&maxIdleTimeMS=10000";
    let guard = locks(url).await.lock(&name).acquire().await.unwrap();
    SECURE.run("shop", doc! { "updateUser": &name, "pwd": "other" });
    tokio::time::sleep(12 * SECOND).await;
    guard.extend(SECOND).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_database_and_a_closed_port_are_named_without_the_password() {
    needs_server!();
    let closed = Port::free();
    let as_root = SECURE.url().replace("app:", "root:");
    let wrong_database = as_root.replace("/shop?", "/other?authSource=admin&");
    for (url, cause, is_retryable) in [
        (wrong_database, "/other", false),
        (url_through(&SECURE, closed.number()), "refused", true),
    ] {
        let backend = MongodbBackend::builder(url).connect_lazy().unwrap();
        let lock = Locks::new(backend).lock("k").with_ttl(300 * SECOND);
        let lock = lock.with_op_timeout(30 * SECOND);
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(error.is_retryable(), is_retryable, "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}
