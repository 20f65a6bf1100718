//! URLs with hosts that do not respond, and credentials on demand.

use std::net::TcpListener;

use lock_core::{BackendErrorKind, LockError, Locks};
use lock_postgres::PostgresBackend;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

/// The system accepts its connections, and nothing reads from them.
fn silent_host() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[tokio::test]
async fn an_attempt_that_never_had_a_connection_is_not_unknown() {
    let (_listener, silent) = silent_host();
    let backend = PostgresBackend::connect_lazy(format!("postgres://app@{silent}/shop")).unwrap();
    let lock = Locks::new(backend).lock("k").with_op_timeout(100 * MS);
    let errors = [lock.try_acquire().await.err(), lock.status().await.err()];
    for error in errors.map(Option::unwrap) {
        assert!(!matches!(error, LockError::Unknown { .. }), "{error}");
        assert!(error.to_string().contains(&silent), "{error}");
    }
}

#[tokio::test]
async fn the_connect_timeout_of_a_url_includes_the_login() {
    let (_listener, silent) = silent_host();
    let url = format!("postgres://app@{silent}/shop?connect_timeout=1");
    let error = PostgresBackend::connect(url).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient);
    assert!(
        error.to_string().ends_with("no response within 1s"),
        "{error}"
    );
}

#[tokio::test]
async fn further_connections_begin_with_the_host_that_has_answered() {
    let (server, _) = server_and_client().await;
    let (listener, silent) = silent_host();
    let port = server.port();
    // The next host is tried after a fifth of this time.
    let url = format!("postgres://postgres@{silent},127.0.0.1:{port}/postgres?connect_timeout=25");
    round_trip(&PostgresBackend::connect(url).await.unwrap()).await;
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
}

/// Connecting takes longer than the default operation timeout, so the first attempts give up.
#[tokio::test]
async fn many_callers_are_served_with_default_timeouts_at_a_distance() {
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(200 * MS);
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", proxy.port());
    let locks = Locks::new(PostgresBackend::connect_lazy(url).unwrap());
    let callers = (0..20).map(async |name| {
        let lock = locks.lock(format!("k{name}")).with_wait(60 * SECOND);
        lock.acquire().await.unwrap()
    });
    let guards = futures_util::future::join_all(callers).await;
    assert!(guards.iter().all(lock_core::LockGuard::is_held));
}

/// New connections stay silent here. To a high-latency server they take longer than an attempt may.
#[tokio::test]
async fn the_first_requests_after_connecting_need_no_further_connection() {
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", proxy.port());
    let backend = PostgresBackend::connect(url).await.unwrap();
    let (listener, _) = silent_host();
    proxy.redirect(listener.local_addr().unwrap());
    let locks = Locks::new(backend);
    for name in ["0", "1", "2", "3"] {
        let lock = locks.lock(name).with_ttl(TTL).with_op_timeout(10 * SECOND);
        assert_eq!(lock.status().await.unwrap(), None);
        lock.try_acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn a_failure_of_the_function_for_credentials_is_transient() {
    let (_listener, silent) = silent_host();
    let builder = PostgresBackend::builder(format!("postgres://app:s3cret@{silent}/shop"));
    let builder = builder.with_credentials(|| async { Err("the vault is sealed") });
    assert!(!format!("{builder:?}").contains("s3cret"));
    let error = builder.connect().await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient);
    assert!(
        error.to_string().ends_with("the vault is sealed"),
        "{error}"
    );
}
