//! A server at a round trip of several seconds.

use lock_core::LockBackend as _;
use lock_postgres::PostgresBackend;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

/// With SCRAM, a login has four round trips or more. They do not fit into its first time limit.
async fn connects_in_the_end(client: impl FnOnce(&str) -> PostgresBackend) {
    let (server, _) = server_and_client().await;
    server.sql("ALTER SYSTEM SET password_encryption = 'scram-sha-256'");
    server.add_login_rule("host all app 127.0.0.1/32 scram-sha-256");
    server.set_password("app", "secret");
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(1950 * MS);
    let backend = client(&format!(
        "postgres://app:secret@{}/postgres",
        proxy.address()
    ));
    let mut errors = Vec::new();
    while let Err(error) = backend.inspect(&key("k")).await {
        errors.push(error.to_string());
        assert!(errors.len() < 4, "{errors:?}");
    }
    assert!(!errors.is_empty(), "the first limit was enough");
}

#[tokio::test]
async fn a_lazy_client_connects_in_the_end() {
    connects_in_the_end(|url| PostgresBackend::connect_lazy(url).unwrap()).await;
}

#[cfg(feature = "sqlx-0_9")]
#[tokio::test]
async fn a_client_of_sqlx_connects_in_the_end() {
    use ::sqlx_0_9::Connection as _;
    use ::sqlx_0_9::postgres::PgPoolOptions;

    connects_in_the_end(|url| {
        // sqlx needs fewer round trips. The pool's hook adds two.
        let options = PgPoolOptions::new().after_connect(|connection, _| {
            Box::pin(async {
                connection.ping().await?;
                connection.ping().await
            })
        });
        PostgresBackend::from_sqlx(&options.connect_lazy(url).unwrap()).unwrap()
    })
    .await;
}

#[tokio::test]
async fn the_connect_timeout_of_a_url_does_not_grow() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let url = format!("postgres://app@{address}/shop?connect_timeout=1");
    let backend = PostgresBackend::connect_lazy(url).unwrap();
    for _ in 0..2 {
        let error = backend.inspect(&key("k")).await.unwrap_err();
        assert_says(&error, "no response within 1s");
    }
}
