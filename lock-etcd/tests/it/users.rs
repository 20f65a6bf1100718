//! Users, their permissions and their tokens.

use lock_core::{AcquireRequest, BackendErrorKind, ForceRelease as _, LockBackend as _};
use lock_etcd::EtcdBackend;
use lock_testkit::server::EtcdServer;
use tokio::time::{sleep, timeout};

use crate::support::*;

fn url(server: &EtcdServer, user: &str, folder: &str) -> String {
    format!("etcd://{user}127.0.0.1:{}{folder}", server.port())
}

#[tokio::test]
async fn the_rights_of_the_guide_are_enough_and_each_refusal_says_why() {
    need_etcd!();
    let server = EtcdServer::start();
    // A client with a password works before authentication is turned on, and after it.
    let (client, key) = (
        connect(&url(&server, "app:se%2Fcret@", "/locks/")).await,
        key("k"),
    );
    let holder = take(&client, &key, LASTING).await;
    require_login(&server, "se/cret");
    renew(&client, &key, &holder, LASTING).await;
    renew(&client, &key, &holder, 2 * LASTING).await;
    let mut wakeup = client
        .wakeups()
        .unwrap()
        .subscribe(&key, None)
        .await
        .unwrap();
    assert_eq!(client.list("", 9).await.unwrap().len(), 1);
    client.release(&key, &holder).await.unwrap();
    timeout(BOUND, wakeup.notified()).await.unwrap();
    take(&client, &key, LASTING).await;
    assert!(client.force_release(&key).await.unwrap().is_some());

    let findings = client.diagnose(&key).await;
    let topics = findings.iter().map(|it| (it.topic, it.advice.is_some()));
    assert!(
        topics.eq([("connection", false), ("tls", false), ("rights", false)]),
        "{findings:?}"
    );

    let stranger = EtcdBackend::builder(url(&server, "", "/locks/")).connect_lazy();
    let findings = stranger.unwrap().diagnose(&key).await;
    assert_eq!(findings[0].topic, "connection", "{findings:?}");
    assert!(findings[0].advice.as_ref().unwrap().contains("password"));

    for (user, folder, why) in [
        ("", "/locks/", "add user and password"),
        ("app:secret@", "/locks/", "authentication failed"),
        ("app:se%2Fcret@", "/other/", "readwrite on the folder"),
    ] {
        let client = EtcdBackend::connect_lazy(url(&server, user, folder)).unwrap();
        let attempt = client
            .try_acquire(AcquireRequest::new(&key, &owner(), LASTING))
            .await;
        let error = attempt.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        let finding = client.diagnose(&key).await.pop().unwrap();
        assert!(
            finding.is_failure() && finding.text.contains(why),
            "{finding:?}"
        );
        let printed = format!("{error} {error:?} {client:?} {finding:?}");
        assert!(
            printed.contains(why) && !printed.contains("cret"),
            "{printed}"
        );
    }
}

#[tokio::test]
async fn a_permission_for_one_directory_is_enough_to_wait_without_the_queue() {
    need_etcd!();
    let server = EtcdServer::start();
    require_login(&server, "secret");
    let url = url(&server, "app:secret@", "");
    let guard = locks(&url).await.lock("/locks").acquire().await.unwrap();
    let lock = locks(&url).await.lock("/locks");
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let (next, ()) = tokio::join!(lock.acquire(), async {
        sleep(SECOND).await;
        guard.release().await.unwrap();
    });
    assert!(next.unwrap().is_held());
}

#[tokio::test]
async fn a_token_that_has_ended_is_replaced_without_an_error() {
    need_etcd!();
    let server = EtcdServer::start_with(&["--auth-token-ttl=3"]);
    require_login(&server, "secret");
    let (url, key) = (url(&server, "app:secret@", "/locks/"), key("k"));
    let (holder, waiter) = (connect(&url).await, connect(&url).await);
    let owner = take(&holder, &key, LASTING).await;
    let logins = || {
        let name = r#"grpc_server_started_total{grpc_method="Authenticate""#;
        server.metric(name).unwrap()
    };
    let before = logins();
    let ((), stall) = lock_testkit::stall::measure(sleep(6 * SECOND)).await;
    renew(&holder, &key, &owner, LASTING).await;
    waiter
        .wakeups()
        .unwrap()
        .subscribe(&key, None)
        .await
        .unwrap();
    if logins() < before + 2.0 {
        lock_testkit::stall::fail_unless_stalled(stall, SECOND, "a token has not ended");
    }
}

#[test]
fn a_user_without_a_password_is_refused_before_anything_is_sent() {
    for url in ["etcd://app@127.0.0.1:1", "etcd://:secret@127.0.0.1:1"] {
        let error = EtcdBackend::connect_lazy(url).unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Invalid);
    }
}
