//! Which table the locks are in.

use std::assert_matches;

use lock_core::{BackendErrorKind, ForceRelease as _, LockBackend as _, Ownership};
use lock_postgres::PostgresBackend;
use lock_testkit::server::PostgresServer;

use crate::support::*;

const TABLES: &str = "SELECT count(*) FROM pg_class WHERE relname = 'fencelock'";

/// The users `web` and `cron` each have a schema of their name.
fn two_users() -> (PostgresServer, [String; 2]) {
    let server = PostgresServer::start();
    let urls = ["web", "cron"].map(|user| {
        server.sql(&format!(
            "CREATE USER {user}; CREATE SCHEMA AUTHORIZATION {user}"
        ));
        server.url_for(user, "postgres")
    });
    (server, urls)
}

#[tokio::test]
async fn a_table_in_another_schema_is_named_and_no_second_one_is_created() {
    let (server, [web, cron]) = two_users();
    let web = client_of(&web).await;
    let _held = lock(&web).acquire().await.unwrap();
    let lost = PostgresBackend::connect(&cron).await.unwrap();
    let refused = attempt(&lost, &key("k"), &owner()).await.map(drop);
    for error in [refused, lost.create_table().await, lost.migrate().await] {
        let error = error.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent);
        assert_says(&error, r#"schema "web""#);
        assert_says(&error, "Do not create a second table");
        assert_eq!(error.to_string().matches("create").count(), 1, "{error}");
    }
    assert_eq!(server.sql(TABLES), "1");

    server.sql("GRANT USAGE ON SCHEMA web TO cron; GRANT ALL ON web.fencelock TO cron");
    let by_url = client_of(&format!("{cron}?schema=web")).await;
    for backend in [by_url, lost.with_schema("web").unwrap()] {
        assert!(lock(&backend).try_acquire().await.unwrap_err().is_busy());
    }
}

#[tokio::test]
async fn of_two_users_that_start_together_one_creates_the_table() {
    let (server, urls) = two_users();
    let [web, cron] = urls.map(|url| PostgresBackend::connect_lazy(url).unwrap());
    for _ in 0..5 {
        let (web, cron) = tokio::join!(web.create_table(), cron.create_table());
        assert!(web.is_ok() != cron.is_ok(), "{web:?} {cron:?}");
        assert_eq!(server.sql(TABLES), "1");
        server.sql("DROP TABLE IF EXISTS web.fencelock, cron.fencelock");
    }
}

/// As for tenants, or for tests with a schema each.
#[tokio::test]
async fn a_schema_that_the_client_names_gets_a_table_of_its_own() {
    let (server, public) = server_and_client().await;
    server.sql("CREATE SCHEMA a; CREATE SCHEMA b");
    let mut held = vec![lock(&public).acquire().await.unwrap()];
    for query in ["schema=a", "options=-csearch_path%3Db"] {
        let backend = client_of(&format!("{}?{query}", server.url())).await;
        held.push(lock(&backend).try_acquire().await.unwrap());
    }
    assert_eq!(server.sql(TABLES), "3");
    let missing = public.with_schema("c").unwrap();
    assert_says(&missing.migrate().await.unwrap_err(), "create the schema");
}

#[tokio::test]
async fn the_name_of_a_schema_stays_text() {
    let server = PostgresServer::start();
    let name = r#"A.b"'; -- $1 $create$ :table \ é"#;
    server.sql(&format!("CREATE SCHEMA \"{}\"", name.replace('"', "\"\"")));
    let pooler = lock_testkit::server::PgBouncer::start(&server);
    let mut client = connect(&server.url()).await;
    for url in [server.url(), pooler.url()] {
        let backend = PostgresBackend::connect(url).await.unwrap();
        let backend = backend.with_schema(name).unwrap();
        backend.migrate().await.unwrap();
        round_trip(&backend).await;
        let guard = lock(&backend).shared().acquire().await.unwrap();
        drop(backend.begin_checked(&mut client, &guard).await.unwrap());
        assert!(backend.force_release(guard.key()).await.unwrap().is_some());
    }
    let schema = "SELECT schemaname FROM pg_tables WHERE tablename = 'fencelock'";
    assert_eq!(server.sql(schema), name);
}

#[tokio::test]
async fn rows_that_row_level_security_hides_are_an_error_and_not_free() {
    let (server, admin) = server_and_client().await;
    server.sql("CREATE USER app; GRANT ALL ON fencelock TO app");
    let (k, url) = (key("k"), server.url_for("app", "postgres"));
    take(&admin, &k, &owner()).await;
    let running = client_of(&url).await;
    server.sql("ALTER TABLE fencelock ENABLE ROW LEVEL SECURITY");
    for backend in [running, PostgresBackend::connect(&url).await.unwrap()] {
        assert_says(
            &backend.inspect(&k).await.unwrap_err(),
            "row-level security",
        );
        assert_says(
            &backend.list("", 9).await.unwrap_err(),
            "row-level security",
        );
        assert_says(
            &backend.force_release(&k).await.unwrap_err(),
            "row-level security",
        );
    }
    server.sql("CREATE POLICY all_rows ON fencelock TO app USING (true)");
    let allowed = client_of(&url).await;
    assert!(allowed.inspect(&k).await.unwrap().is_some());
    round_trip(&allowed).await;
}

#[tokio::test]
async fn with_several_tables_a_client_that_names_no_schema_gets_no_lock() {
    let (server, [web, cron]) = two_users();
    let (k, me) = (key("k"), owner());
    take(&client_of(&web).await, &k, &me).await;
    client_of(&format!("{cron}?schema=cron")).await;

    let backend = PostgresBackend::connect(&web).await.unwrap();
    let error = attempt(&backend, &key("other"), &me).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent);
    assert_says(&error, r#"name the schema "web""#);
    assert_says(&error, r#""cron""#);
    let shared = lock(&backend).shared().try_acquire().await;
    assert_says(&shared.unwrap_err(), &error.to_string());
    assert_says(&backend.migrate().await.unwrap_err(), &error.to_string());
    assert_check_fails_with(&backend, &error).await;

    assert!(backend.inspect(&k).await.unwrap().is_some());
    let renewed = renew(&backend, &[&k], &me).await;
    assert_matches!(renewed[..], [Ok(Ownership::Held)], "{renewed:?}");
    assert_eq!(backend.release(&k, &me).await.unwrap(), Ownership::Held);

    round_trip(&backend.clone().with_schema("web").unwrap()).await;
    // A view has no locks of its own.
    server.sql("DROP TABLE cron.fencelock; CREATE VIEW cron.fencelock AS TABLE web.fencelock");
    round_trip(&backend).await;
}

#[tokio::test]
async fn a_search_path_of_one_schema_on_the_server_selects_a_table_but_creates_no_second_one() {
    let (server, [web, cron]) = two_users();
    client_of(&web).await;
    server.sql("ALTER ROLE cron SET search_path = cron");
    let backend = PostgresBackend::connect(&cron).await.unwrap();
    let error = backend.migrate().await.unwrap_err();
    assert_says(&error, "Do not create a second table");

    client_of(&format!("{cron}?schema=cron")).await;
    round_trip(&backend).await;
    server.sql("ALTER DATABASE postgres SET search_path = web");
    round_trip(&client_of(&web).await).await;
}
