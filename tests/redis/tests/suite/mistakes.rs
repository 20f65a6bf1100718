//! The errors of a client that connects at its first call, with a URL that cannot work.

use futures_util::future::join_all;

use crate::support::*;

const SECRET: &str = "very-secret";

/// All calls name the cause: concurrent ones, and those that follow immediately.
async fn assert_calls_fail(url: String, kind: BackendErrorKind, cause: &str) {
    let backend = unpaused(Backend::builder(url)).connect_lazy().unwrap();
    for _ in 0..3 {
        let calls = ["a", "b"].map(async |name| attempt(&backend, &key(name), &owner()).await);
        for result in join_all(calls).await {
            let error = result.unwrap_err();
            assert_error(&error, kind, cause);
            assert!(!printed(&error).contains(SECRET), "{error:?}");
        }
    }
}

fn url(scheme: &str, password: &str, ports: &[u16]) -> String {
    let hosts = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    format!("{scheme}://:{password}@{}", hosts.join(","))
}

#[tokio::test]
async fn a_lazy_client_names_a_wrong_password_a_wrong_database_and_a_closed_port() {
    use BackendErrorKind::{Permanent, Transient};
    let server = RedisOptions::new().with_password(SECRET).start();
    let (open, closed) = ([server.port()], [closed_port()]);
    for scheme in ["redis", "redis-cluster"] {
        let wrong_password = url(scheme, "very-secret-not", &open);
        assert_calls_fail(wrong_password, Permanent, "rejected the credentials").await;
        assert_calls_fail(url(scheme, SECRET, &closed), Transient, "refused").await;
    }
    assert_calls_fail(url("redis", SECRET, &open) + "/99", Permanent, "DB index").await;
}

#[tokio::test]
async fn a_lazy_client_names_a_server_that_is_no_cluster_and_rarely_asks_it() {
    let server = RedisOptions::new().with_password(SECRET).start();
    let url = url("redis-cluster", SECRET, &[server.port()]);
    let cause = "cluster support disabled";
    assert_calls_fail(url.clone(), BackendErrorKind::Permanent, cause).await;

    let proxy = lock_testkit::tcp_proxy::TcpProxy::start(server.port());
    let url = url.replace(&server.port().to_string(), &proxy.port().to_string());
    let backend = unpaused(Backend::builder(url)).connect_lazy().unwrap();
    let call = async || attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_error(&call().await, BackendErrorKind::Permanent, "write redis://");
    let start = Moment::now();
    let logins_before = proxy.connections();
    server.cli(&["CONFIG", "RESETSTAT"]);
    for _ in 0..200 {
        call().await;
    }
    let stats = server.cli(&["INFO", "commandstats"]).text();
    let logins = proxy.connections() - logins_before;
    let millis = start.elapsed().as_millis();
    // A discovery asks twice, and at most ten start each second.
    let line = stats.lines().find(|it| it.starts_with("cmdstat_cluster"));
    let calls = line.map(|line| line.split(['=', ',']).nth(1).unwrap());
    let requests: u128 = calls.map_or(0, |calls| calls.parse().unwrap());
    assert!(requests <= 2 * (1 + millis / 100), "{requests} requests");
    // After the server's error, the client replaces its connection at most once a second.
    assert!(logins as u128 <= 1 + millis / 1000, "{logins} logins");
}

/// The seed that is down may be a node, but it would reject the password too.
#[tokio::test]
async fn a_seed_that_is_down_is_retried_unless_another_rejects_the_password() {
    let server = RedisOptions::new().with_password(SECRET).start();
    let ports = [server.port(), closed_port()];
    let right = url("redis-cluster", SECRET, &ports);
    assert_calls_fail(right, BackendErrorKind::Transient, &closed()).await;
    let wrong = url("redis-cluster", "very-secret-not", &ports);
    assert_calls_fail(wrong, BackendErrorKind::Permanent, "credentials").await;
}
