//! A pooler gives the backend sessions in which other clients have changed settings.

use lock_core::backend::force::Verdict;
use lock_core::{
    AcquireRequest, BackendErrorKind, ForceRelease as _, LockBackend as _, Locks, Ownership,
};
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};

use crate::support::*;

const SCHEMAS: &str = "SELECT string_agg(schemaname, ' ' ORDER BY schemaname)
    FROM pg_tables WHERE tablename = 'fencelock'";

/// Runs `statements` as another client of the pooler.
fn neighbour(pooler: &PgBouncer, statements: &str) -> String {
    let url = pooler.url();
    let arguments = ["--no-psqlrc", "-Atq", &url, "--command", statements];
    PostgresServer::run_client("psql", &arguments)
}

/// Asserts that a holder keeps its lock after `disturb`, and that a process that starts then finds
/// the lock busy, and gets it after the release.
async fn assert_unnoticed(server: &PostgresServer, pooler: &PgBouncer, disturb: impl FnOnce()) {
    let url = pooler.url() + "?recovery_pause=30s";
    let holder = client_of(&url).await;
    let k = key("k");
    let me = owner();
    take(&holder, &k, &me).await;
    let schemas = server.sql(SCHEMAS);
    disturb();

    let replica = PostgresBackend::connect(&url).await.unwrap();
    replica.migrate().await.unwrap();
    assert_eq!(server.sql(SCHEMAS), schemas);
    busy(&replica, AcquireRequest::new(&k, &owner(), TTL)).await;
    let renewed = renew(&holder, &[&k], &me).await.remove(0);
    assert_eq!(renewed.unwrap(), Ownership::Held);
    let findings = replica.diagnose(&k).await;
    assert!(!findings.iter().any(|it| it.is_failure()), "{findings:?}");

    let waiter = lock(&replica);
    let (next, released) = tokio::join!(waiter.acquire(), holder.release(&k, &me));
    assert_eq!(released.unwrap(), Ownership::Held);
    next.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn the_search_path_of_a_neighbour_moves_no_lock_and_creates_no_table() {
    let (server, _) = server_and_client().await;
    server.sql("CREATE SCHEMA tenant");
    let pooler = PgBouncer::start_with_one_session(&server);
    let set_path = || drop(neighbour(&pooler, "SET search_path TO tenant"));
    assert_unnoticed(&server, &pooler, set_path).await;
    assert_eq!(neighbour(&pooler, "SHOW search_path"), "tenant");

    // Without the language, each call is a single statement.
    server.sql("DROP EXTENSION plpgsql");
    assert_unnoticed(&server, &pooler, set_path).await;
}

#[tokio::test]
async fn the_table_of_another_tenant_is_not_adopted() {
    let server = PostgresServer::start();
    server.sql("CREATE SCHEMA ours; CREATE SCHEMA tenant");
    server.sql("ALTER ROLE postgres SET search_path = ours");
    let pooler = PgBouncer::start_with_one_session(&server);
    client_of(&(server.url() + "?schema=tenant")).await;
    neighbour(&pooler, "SET search_path TO tenant");
    let backend = PostgresBackend::connect(pooler.url()).await.unwrap();
    let error = backend.migrate().await.unwrap_err();
    assert_says(&error, "Do not create a second table");

    client_of(&(server.url() + "?schema=ours")).await;
    round_trip(&backend).await;
    assert_eq!(server.sql("SELECT count(*) FROM tenant.fencelock"), "0");
}

#[tokio::test]
async fn the_first_table_is_created_where_the_login_finds_it() {
    let server = PostgresServer::start();
    server.sql("CREATE SCHEMA tenant; CREATE ROLE visitor");
    let pooler = PgBouncer::start_with_one_session(&server);
    neighbour(
        &pooler,
        "SET search_path TO tenant; SET ROLE visitor; SET default_transaction_read_only = on",
    );
    round_trip(&client_of(&pooler.url()).await).await;
    assert_eq!(server.sql(SCHEMAS), "public");
}

#[tokio::test]
async fn a_dump_and_a_restore_of_a_neighbour_disturb_neither_a_leader_nor_a_candidate() {
    let (server, _) = server_and_client().await;
    server.sql("CREATE TABLE orders ()");
    let pooler = PgBouncer::start_with_one_session(&server);
    let url = pooler.url();
    let candidate = async || {
        let locks = Locks::new(client_of(&url).await).with_ttl(TTL);
        locks
            .with_op_timeout(30 * SECOND)
            .election("leader")
            .spawn()
    };
    let mut leader = candidate().await;
    let term = leader.next_term().await.unwrap();
    let mut standby = candidate().await;

    let mut script = String::new();
    let arguments = ["--clean", "--inserts", "--table=orders", &url];
    let dump = || script = PostgresServer::run_client("pg_dump", &arguments);
    assert_unnoticed(&server, &pooler, dump).await;

    // Lines with a backslash are commands for psql.
    let statements = Vec::from_iter(script.lines().filter(|line| !line.starts_with('\\')));
    let restore = || {
        neighbour(&pooler, "RESET ALL");
        neighbour(&pooler, &statements.join("\n"));
    };
    assert_unnoticed(&server, &pooler, restore).await;
    assert_eq!(neighbour(&pooler, "SELECT current_schemas(false)"), "{}");

    assert!(term.is_held() && !standby.is_leader());
    leader.stop().await.unwrap();
    standby.next_term().await.unwrap();
}

#[tokio::test]
async fn the_role_and_the_defaults_of_a_neighbour_apply_to_no_call() {
    let (server, _) = server_and_client().await;
    server.sql(
        "CREATE ROLE visitor; CREATE SCHEMA AUTHORIZATION visitor;
         CREATE FUNCTION verify() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           ASSERT current_setting('statement_timeout') = '0';
           ASSERT coalesce(current_setting('transaction_timeout', true), '0') = '0';
           ASSERT current_setting('row_security') = 'on';
           ASSERT current_setting('transaction_isolation') = 'read committed';
           ASSERT current_setting('synchronous_commit') <> 'local';
           RETURN NEW;
         END $$;
         CREATE TRIGGER verifying BEFORE INSERT OR UPDATE ON fencelock
           FOR EACH ROW EXECUTE FUNCTION verify()",
    );
    let pooler = PgBouncer::start_with_one_session(&server);
    for setting in [
        "SET ROLE visitor",
        "SET default_transaction_read_only = on",
        "SET default_transaction_isolation = serializable",
        "SET synchronous_commit = off",
        "SET row_security = off",
        "SELECT set_config(name, '9min', false) FROM pg_settings
         WHERE name IN ('statement_timeout', 'transaction_timeout', 'lock_timeout')",
    ] {
        assert_unnoticed(&server, &pooler, || drop(neighbour(&pooler, setting))).await;
    }
    assert_eq!(neighbour(&pooler, "SELECT current_user"), "visitor");
}

/// The application may have set it in a hook of its pool, so that a standby has each grant.
#[tokio::test]
async fn a_session_that_waits_for_standbys_keeps_doing_so() {
    let (server, _) = server_and_client().await;
    server.sql(
        "ALTER ROLE postgres SET synchronous_commit = local;
         CREATE FUNCTION verify() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           ASSERT current_setting('synchronous_commit') = 'remote_apply';
           RETURN NEW;
         END $$;
         CREATE TRIGGER verifying BEFORE INSERT ON fencelock
           FOR EACH ROW EXECUTE FUNCTION verify()",
    );
    let pooler = PgBouncer::start_with_one_session(&server);
    neighbour(&pooler, "SET synchronous_commit = remote_apply");
    take(&client_of(&pooler.url()).await, &key("k"), &owner()).await;
}

/// Otherwise the old primary would grant the locks of the new one.
#[tokio::test]
async fn a_server_that_is_made_read_only_grants_nothing_whatever_a_neighbour_has_set() {
    let (server, _) = server_and_client().await;
    let standby = server.start_standby();
    let pooler = PgBouncer::start_with_one_session(&server);
    let backend = client_of(&pooler.url()).await;
    neighbour(&pooler, "SET default_transaction_read_only = off");
    server.switch_over_to(&standby);
    for _ in 0..2 {
        let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    }
}

#[tokio::test]
async fn a_transaction_finds_its_lock_with_any_search_path() {
    let (server, backend) = server_and_client().await;
    let guard = lock(&backend).acquire().await.unwrap();
    let mut client = connect(&server.url()).await;
    client.batch_execute("SET search_path = ''").await.unwrap();
    drop(backend.begin_checked(&mut client, &guard).await.unwrap());
}

/// This pooler drops the options of a login. Others apply them with `SET`.
#[tokio::test]
async fn the_search_path_in_the_options_of_a_url_selects_a_table_but_creates_no_second_one() {
    let (server, _) = server_and_client().await;
    server.sql("CREATE SCHEMA locks");
    let pooler = PgBouncer::start_with_one_session(&server);
    let options = "?options=-c%20search_path%3Dlocks";
    let pooled = PostgresBackend::connect(pooler.url() + options).await;
    let pooled = pooled.unwrap();
    let error = pooled.migrate().await.unwrap_err();
    assert_says(&error, "Do not create a second table");

    let direct = client_of(&(server.url() + options)).await;
    take(&direct, &key("k"), &owner()).await;
    busy(&pooled, AcquireRequest::new(&key("k"), &owner(), TTL)).await;
}

/// A `SET` of the pooler selects another table for a client that does not restore its login.
#[tokio::test]
async fn a_check_behind_a_pooler_asks_for_the_schema_if_there_are_several_tables() {
    let (server, _) = server_and_client().await;
    server.sql("CREATE SCHEMA tenant; ALTER ROLE postgres SET search_path = public");
    client_of(&(server.url() + "?schema=tenant")).await;
    let pooler = PgBouncer::start(&server);
    for (url, expected) in [
        (pooler.url(), Verdict::Warning),
        (pooler.url() + "?schema=public", Verdict::Passed),
        (server.url(), Verdict::Passed),
    ] {
        let backend = PostgresBackend::connect(&url).await.unwrap();
        let mut findings = backend.diagnose(&key("k")).await.into_iter();
        let table = findings.find(|found| found.topic == "table").unwrap();
        assert_eq!(table.verdict, expected, "{url}");
    }
}
