//! The settings that the guide gives for managed services, on imitations of those services.

use lock_core::Locks;
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

/// Neon starts a suspended server during the login. Here, that exceeds the default timeout of 2 s.
#[tokio::test]
async fn a_single_attempt_with_a_longer_timeout_survives_a_cold_start() {
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    proxy.set_handshake_time(3 * SECOND);
    let backend = PostgresBackend::connect_lazy(url("postgres", &[proxy.port()])).unwrap();
    let lock = Locks::new(backend).lock("k").with_ttl(TTL);
    let guard = lock.with_op_timeout(30 * SECOND).try_acquire().await;
    assert!(guard.unwrap().is_held());
}

/// A pooler keeps no `search_path`.
#[tokio::test]
async fn locks_in_a_named_schema_exclude_each_other_with_and_without_a_pooler() {
    let server = PostgresServer::start();
    server.sql("CREATE SCHEMA locks");
    let pooler = PgBouncer::start(&server);
    let [direct, pooled] = [server.url(), pooler.url()].map(|url| url + "?schema=locks");
    let pooled = client_of(&pooled).await.with_listener(&direct).unwrap();
    let direct = PostgresBackend::connect(direct).await.unwrap();

    let guard = lock(&direct).acquire().await.unwrap();
    let waiter = lock(&pooled);
    let (next, released) = tokio::join!(waiter.acquire(), async {
        let queued = "SELECT count(*) FROM locks.fencelock WHERE waiters IS NOT NULL";
        until(&server, queued, "1").await;
        guard.release().await
    });
    released.unwrap();
    assert!(next.unwrap().is_held());
    assert_eq!(server.sql("SELECT to_regclass('public.fencelock')"), "");
}
