//! Through a pooler, with clients of the application's, and with TLS.

use std::sync::Arc;

use lock_core::{BackendErrorKind, LockBackend as _, Locks};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::types::Type;
use lock_testkit::Gap;
use lock_testkit::server::{PgBouncer, PostgresServer};

use crate::fixture::{Kind, Postgres};
use crate::support::{SECOND, client_of, connect, key, owner, round_trip, take};

struct ThroughPooler;

impl Kind for ThroughPooler {
    const GAPS: &'static [Gap] = &[Gap::Order, Gap::Obstruct];
    const HAS_POOLER: bool = true;

    async fn client(server: &str, pooler: &str) -> PostgresBackend {
        let mut attempts = 0;
        let backend = loop {
            match PostgresBackend::connect(pooler).await {
                // If its connections to the server are cut, PgBouncer closes those of clients that
                // log in.
                Err(error) if error.kind() == BackendErrorKind::Transient && attempts < 100 => {
                    attempts += 1;
                    tokio::time::sleep(SECOND / 10).await;
                }
                backend => break backend.unwrap(),
            }
        };
        backend.with_listener(server).unwrap()
    }
}

mod a_pooler_in_transaction_mode {
    lock_testkit::conformance!(super::Postgres<super::ThroughPooler>);
}

#[cfg(feature = "deadpool")]
mod a_pool_of_the_application {
    use lock_postgres::deadpool_postgres::{Manager, Pool};
    use lock_postgres::tokio_postgres::{Config, NoTls};

    use super::*;

    struct OfApplication;

    impl Kind for OfApplication {
        const GAPS: &'static [Gap] = &[Gap::Order, Gap::Obstruct];

        async fn client(server: &str, _: &str) -> PostgresBackend {
            let config: Config = server.parse().unwrap();
            let pool = Pool::builder(Manager::new(config, NoTls)).max_size(4);
            let pool = pool.build().unwrap();
            // Each connection has a task. The cases look for tasks that a lock has left behind, so
            // the connections are made before.
            let mut connections = Vec::new();
            while connections.len() < 4 {
                connections.push(pool.get().await.unwrap());
            }
            drop(connections);
            let backend = PostgresBackend::from_pool(pool);
            backend.with_listener(server).unwrap()
        }
    }

    lock_testkit::conformance!(Postgres<OfApplication>);
}

#[tokio::test]
async fn a_client_of_the_application_works_without_wakeups() {
    let server = PostgresServer::start();
    let backend = PostgresBackend::from_client(Arc::new(connect(&server.url()).await));
    backend.create_table().await.unwrap();
    round_trip(&backend).await;
    assert!(backend.wakeups().is_none() && !backend.capabilities().any_runtime);
    let [holder, waiter] = [backend.clone(), backend].map(|backend| {
        let lock = Locks::new(backend).lock("k");
        lock.with_op_timeout(10 * SECOND)
    });
    let guard = holder.acquire().await.unwrap();
    let (next, ()) = tokio::join!(waiter.acquire(), async {
        tokio::time::sleep(SECOND / 5).await;
        guard.release().await.unwrap();
    });
    next.unwrap().release().await.unwrap();
}

/// Without `with_listener`, messages do not arrive, and waiters try again from time to time.
#[tokio::test]
async fn a_pooler_without_a_listener_works_without_wakeups() {
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    let pooler = PgBouncer::start(&server);
    let backend = PostgresBackend::connect(pooler.url()).await.unwrap();
    let backend = backend.without_wakeups();
    assert!(!backend.capabilities().wakeups);
    round_trip(&backend).await;
}

#[cfg(feature = "tls-ring")]
#[tokio::test]
async fn certificates_are_checked() {
    use lock_testkit::server::Authority;

    let authority = Authority::new();
    let server = PostgresServer::start_with_tls(&authority.localhost());
    let url = format!("{}?sslmode=require", server.url());
    // The system does not know the authority.
    let error = PostgresBackend::connect(&url).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    assert!(error.to_string().contains("certificate"), "{error}");
    let plain = PostgresBackend::connect(server.url()).await.unwrap();
    plain.create_table().await.unwrap();
    round_trip(&plain).await;
}

#[tokio::test]
async fn a_transaction_checks_its_lock_through_a_pooler() {
    let server = PostgresServer::start();
    let pooler = PgBouncer::start(&server);
    let backend = client_of(&pooler.url()).await;
    let token = take(&backend, &key("k"), &owner()).await.get();
    let (key, token) = (b"k".as_slice(), i64::try_from(token).unwrap());
    let mut client = connect(&pooler.url()).await;
    for (token, is_held) in [(token, true), (token - 1, false)] {
        let transaction = client.transaction().await.unwrap();
        let checked = transaction
            .query_typed(
                PostgresBackend::CHECK,
                &[(&key, Type::BYTEA), (&token, Type::INT8)],
            )
            .await;
        assert_eq!(checked.is_ok(), is_held, "{checked:?}");
    }
}
