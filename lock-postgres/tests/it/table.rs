//! The table of the locks, and the permissions of the user.

use lock_core::{BackendErrorKind, LockBackend as _, Locks, Ownership};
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

/// A restore adds the key last. If it is repeated without `--clean`, it loads the rows again.
#[tokio::test]
async fn a_table_without_its_primary_key_is_reported_and_repaired() {
    let (server, backend) = server_and_client().await;
    let (k, me) = (key("k"), owner());
    take(&backend, &k, &me).await;
    server.sql(
        "ALTER TABLE fencelock DROP CONSTRAINT fencelock_pkey;
         INSERT INTO fencelock TABLE fencelock;
         INSERT INTO fencelock VALUES ('k', NULL, now(), 1);
         CREATE INDEX ON fencelock (key); CREATE UNIQUE INDEX ON fencelock (key) WHERE token = 0;
         CREATE USER app; GRANT ALL ON fencelock TO app",
    );
    let error = attempt(&backend, &key("other"), &me).await.unwrap_err();
    assert_says(&error, "no primary key");
    assert_says(&error, "fencelock init");
    assert_check_fails_with(&backend, &error).await;
    let app = PostgresBackend::connect(server.url_for("app", "postgres"));
    assert_says(&app.await.unwrap().migrate().await.unwrap_err(), "owner");

    let other = PostgresBackend::connect(server.url()).await.unwrap();
    tokio::try_join!(backend.migrate(), other.migrate()).unwrap();
    round_trip(&backend).await;
    assert_eq!(backend.release(&k, &me).await.unwrap(), Ownership::Held);
}

#[tokio::test]
async fn the_roles_of_supabases_http_api_lose_their_permissions() {
    let server = PostgresServer::start();
    server.sql(
        "CREATE ROLE anon; CREATE ROLE authenticated; CREATE USER app;
         ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated, app",
    );
    let grantees = || {
        server.sql(
            "SELECT string_agg(DISTINCT grantee::regrole::text, ' ')
             FROM pg_class, aclexplode(relacl) WHERE relname = 'fencelock' AND grantee <> relowner",
        )
    };
    server.sql(PostgresBackend::TABLE);
    assert_eq!(grantees(), "app");
    server.sql("DROP TABLE fencelock");
    let backend = client_of(&server.url()).await;
    assert_eq!(grantees(), "app");

    server.sql("GRANT ALL ON fencelock TO anon; GRANT SELECT ON fencelock TO authenticated");
    let app = client_of(&server.url_for("app", "postgres")).await;
    app.migrate().await.unwrap();
    assert_eq!(grantees(), "anon app authenticated");
    server.sql(
        "CREATE ROLE reports; GRANT SELECT ON fencelock TO anon WITH GRANT OPTION;
         SET ROLE anon; GRANT SELECT ON fencelock TO reports",
    );
    // Replicas start together, while a backup reads the table.
    let backup = connect(&server.url()).await;
    let reading = backup.batch_execute("BEGIN; TABLE fencelock");
    reading.await.unwrap();
    let other = PostgresBackend::connect(server.url()).await.unwrap();
    tokio::try_join!(backend.migrate(), other.migrate()).unwrap();
    assert_eq!(grantees(), "app");
    round_trip(&app).await;
}

#[tokio::test]
async fn a_renewal_that_a_restore_prevents_names_the_cause() {
    let server = PostgresServer::start();
    assert_renewals_name_the_restore(&server, &server.url()).await;
    let pooler = lock_testkit::server::PgBouncer::start(&server);
    assert_renewals_name_the_restore(&server, &pooler.url()).await;
}

async fn assert_renewals_name_the_restore(server: &PostgresServer, url: &str) {
    let backend = client_of(url).await;
    let k = key("k");
    let me = owner();
    take(&backend, &k, &me).await;
    let restore = connect(&server.url()).await;
    let error_after = async |step| {
        restore.batch_execute(step).await.unwrap();
        let renewed = tokio::time::timeout(30 * SECOND, renew(&backend, &[&k], &me)).await;
        renewed.expect("no response").remove(0).unwrap_err()
    };
    let of_row = error_after("BEGIN; SELECT FROM fencelock FOR UPDATE").await;
    assert_says(&of_row, "locked the row");
    let of_table = error_after("LOCK TABLE fencelock").await;
    assert_eq!(of_table.kind(), BackendErrorKind::Transient);
    assert_says(&of_table, "locked the table");
    assert_says(&of_table, "--single-transaction");
    assert_says(&of_table, "a database of their own");
    for step in [
        "ALTER TABLE fencelock DROP CONSTRAINT fencelock_pkey; COMMIT",
        "DROP TABLE fencelock",
        // The backend no longer knows the table.
        "",
    ] {
        assert_says(&error_after(step).await, "a database of their own");
    }
}
