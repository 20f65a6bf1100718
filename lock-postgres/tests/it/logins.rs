//! Logins that the server rejects.

use lock_postgres::PostgresBackend;
use lock_testkit::server::PostgresServer;

use crate::support::url;

#[tokio::test]
async fn a_password_behind_an_encoded_colon_is_in_no_error() {
    let server = PostgresServer::start();
    let url = url("app%3Ahunter2", &[server.port()]);
    let error = PostgresBackend::connect(url).await.unwrap_err();
    let printed = format!("{error} {error:?}");
    assert!(
        printed.contains("%3A") && !printed.contains("hunter2"),
        "{printed}"
    );
}

#[tokio::test]
async fn a_refused_password_of_a_user_with_a_colon_goes_to_no_other_host() {
    let server = PostgresServer::start();
    server.add_login_rule(r#"host all "a:b" 127.0.0.1/32 scram-sha-256"#);
    let other = lock_testkit::tcp_proxy::TcpProxy::start(server.port());
    // A long timeout keeps the second host from being tried concurrently with a slow first one.
    let url = url("a%3Ab:wrong", &[server.port(), other.port()]) + "?connect_timeout=600";
    PostgresBackend::connect(url).await.unwrap_err();
    assert_eq!(other.connections(), 0);
}

/// The server then reports a missing table, and not a missing permission.
#[tokio::test]
async fn a_dropped_user_is_replaced_if_the_table_has_its_own_schema() {
    let server = PostgresServer::start();
    server.sql("CREATE SCHEMA shop; ALTER ROLE ALL SET search_path = shop");
    server.sql(PostgresBackend::TABLE);
    let create = || {
        server.sql(
            "CREATE USER app; GRANT USAGE ON SCHEMA shop TO app; GRANT ALL ON fencelock TO app",
        )
    };
    create();
    let backend = PostgresBackend::connect(url("app", &[server.port()])).await;
    let lock = lock_core::Locks::new(backend.unwrap()).lock("k");
    lock.run(async |_| ()).await.unwrap();
    server.sql("DROP OWNED BY app; DROP ROLE app");
    create();
    lock.run(async |_| ()).await.unwrap();
}
