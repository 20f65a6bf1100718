//! The table of the locks, and the permissions of the user.

use lock_core::{BackendErrorKind, Locks};
use lock_postgres::PostgresBackend;
use lock_testkit::server::PostgresServer;
use tokio::task::JoinSet;

use crate::support::*;

#[tokio::test]
async fn many_clients_create_the_table_at_once() {
    let server = PostgresServer::start();
    let mut clients = JoinSet::new();
    for _ in 0..8 {
        let url = server.url();
        clients.spawn(async move { client_of(&url).await });
    }
    for backend in clients.join_all().await {
        round_trip(&backend).await;
    }
}

#[test]
fn the_guide_has_the_table_and_the_migration() {
    let guide = include_str!("../../src/guide.md");
    assert!(guide.contains(PostgresBackend::TABLE.trim()));
    assert!(guide.contains(PostgresBackend::MIGRATION.trim()));
}

#[tokio::test]
async fn a_missing_table_is_named_by_the_first_attempt() {
    let server = PostgresServer::start();
    let backend = PostgresBackend::connect(server.url()).await.unwrap();
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    let error = error.to_string();
    assert!(
        error.contains("fencelock") && error.contains("create_table"),
        "{error}"
    );
}

/// From PostgreSQL 15 on, a new user has no permission to create tables.
#[tokio::test]
async fn a_user_without_the_right_to_create_tables_can_use_one() {
    let server = PostgresServer::start();
    server.sql("CREATE USER app");
    server.sql("REVOKE CREATE ON SCHEMA public FROM PUBLIC");
    let url = server.url_for("app", "postgres");
    let backend = PostgresBackend::connect(url).await.unwrap();
    let error = backend.create_table().await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    let error = error.to_string();
    assert!(
        error.contains("schema public") && error.contains("PostgresBackend::TABLE"),
        "{error}"
    );
    server.sql(PostgresBackend::TABLE);
    server.sql("GRANT SELECT, INSERT, UPDATE ON fencelock TO app");
    backend.create_table().await.unwrap();
    round_trip(&backend).await;
}

/// The permissions of the guide are enough, and none can be left out.
#[tokio::test]
async fn a_missing_right_is_named_by_the_first_attempt() {
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    server.sql("CREATE USER app");
    let connect = async || {
        let url = server.url_for("app", "postgres");
        PostgresBackend::connect(url).await.unwrap()
    };
    let rights = ["SELECT", "INSERT", "UPDATE"];
    for missing in rights {
        let others = rights.into_iter().filter(|right| *right != missing);
        let others = others.collect::<Vec<_>>().join(", ");
        server.sql("REVOKE ALL ON fencelock FROM app");
        server.sql(&format!("GRANT {others} ON fencelock TO app"));
        let error = attempt(&connect().await, &key("k"), &owner())
            .await
            .unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        assert!(error.to_string().contains(missing), "{error}");
    }
    server.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON fencelock TO app");
    let backend = connect().await;
    round_trip(&backend).await;
    let guard = Locks::new(backend).lock("k").acquire().await.unwrap();

    // A part of the application that only checks locks needs less.
    server.sql("CREATE USER checks");
    server.sql("GRANT SELECT, UPDATE (key) ON fencelock TO checks");
    let client = crate::support::connect(&server.url_for("checks", "postgres")).await;
    let token = i64::try_from(guard.fencing_token().unwrap().get()).unwrap();
    let key = b"k".as_slice();
    let checked = client
        .execute(PostgresBackend::CHECK, &[&key, &token])
        .await;
    assert_eq!(checked.unwrap(), 1);
}
