//! The statements for uncontended locks: when they are sent, and each way in which they can miss.

mod grants;
mod releases;

use futures_util::future::join_all;
use lock_core::{AcquireRequest, LockBackend as _, LockKey, Owner, Ownership, Place};
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};

use crate::support::*;

/// A server with `probes.sql`, and a backend that takes the lock `key` for uncontended.
struct Scene {
    server: PostgresServer,
    backend: PostgresBackend,
    key: LockKey,
}

impl Scene {
    async fn new() -> Self {
        Self::on(migrated_server()).await
    }

    async fn on(server: PostgresServer) -> Self {
        server.sql(include_str!("probes.sql"));
        let (backend, key) = (client_of(&server.url()).await, key("k"));
        let mut scene = Self {
            server,
            backend,
            key,
        };
        scene.start_again().await;
        scene
    }

    /// Deletes all rows, and replaces the backend with one that has seen no contention.
    async fn start_again(&mut self) {
        self.server.sql("DELETE FROM fencelock");
        self.backend = self.rival().await;
        turn(&self.backend, &self.key).await;
        self.forget();
    }

    /// A backend like that of another process.
    async fn rival(&self) -> PostgresBackend {
        client_of(&self.server.url()).await
    }

    /// Another process enters the queue, with the place 1.
    async fn add_waiter(&self) {
        let (waiter, place) = (owner(), Place::new("1"));
        let mut request = AcquireRequest::new(&self.key, &waiter, TTL).with_place(Some(&place));
        request.max_silence = TTL;
        busy(&self.rival().await, request).await;
    }

    fn forget(&self) {
        self.server
            .sql("DELETE FROM statements; DELETE FROM messages");
    }

    /// The names of the statements that were committed since [`Self::forget`].
    fn statements(&self) -> String {
        self.server
            .sql("SELECT string_agg(name, ' ' ORDER BY number) FROM statements")
    }

    /// `t` or `f` if all commits of this statement wait for the disk, or none. Empty without any.
    fn is_durable(&self, name: &str) -> String {
        self.server.sql(&format!(
            "SELECT DISTINCT is_durable FROM statements WHERE name = '{name}'"
        ))
    }

    /// The content of the table.
    fn rows(&self) -> String {
        self.server.sql("SELECT * FROM fencelock ORDER BY key")
    }

    /// Runs `change` while the statement `name` of `request` has its snapshot, but no row lock.
    async fn race<T, U>(
        &self,
        name: &str,
        request: impl Future<Output = T>,
        change: impl Future<Output = U>,
    ) -> (T, U) {
        let server = &self.server;
        server.sql(&format!("INSERT INTO paused VALUES ('{name}')"));
        tokio::join!(request, async {
            let pausing = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
            until(server, pausing, "1").await;
            let changed = change.await;
            server.sql("DELETE FROM paused");
            changed
        })
    }
}

fn migrated_server() -> PostgresServer {
    let server = unmigrated_server();
    server.sql(PostgresBackend::MIGRATION);
    server
}

/// Takes a free lock and releases it.
async fn turn(backend: &PostgresBackend, key: &LockKey) {
    let me = owner();
    take(backend, key, &me).await;
    assert_eq!(backend.release(key, &me).await.unwrap(), Ownership::Held);
}

/// Takes free locks together, and releases them together.
async fn turn_in_batches(backend: &PostgresBackend, keys: &[LockKey], me: &Owner) {
    join_all(keys.iter().map(|key| take(backend, key, me))).await;
    for released in join_all(keys.iter().map(|key| backend.release(key, me))).await {
        assert_eq!(released.unwrap(), Ownership::Held);
    }
}

#[tokio::test]
async fn a_lock_gets_the_short_statements_only_while_it_is_uncontended() {
    let scene = Scene::new().await;
    let (backend, key) = (&scene.rival().await, &scene.key);
    turn(backend, key).await;
    turn(backend, key).await;
    assert_eq!(
        scene.statements(),
        "acquire free_uncontended grant free_uncontended"
    );

    let (holder, me) = (owner(), owner());
    take(&scene.backend, key, &holder).await;
    scene.forget();
    for _ in 0..2 {
        busy(backend, AcquireRequest::new(key, &me, TTL)).await;
    }
    assert_eq!(scene.statements(), "grant acquire acquire");

    scene.backend.release(key, &holder).await.unwrap();
    scene.forget();
    for _ in 0..9 {
        turn(backend, key).await;
    }
    let recovery = "acquire free ".repeat(7) + "acquire free_uncontended grant free_uncontended";
    assert_eq!(scene.statements(), recovery);
}

#[tokio::test]
async fn a_contended_lock_does_not_take_the_short_statements_from_another_one() {
    let scene = Scene::new().await;
    let (contended, me) = (key("contended"), owner());
    take(&scene.rival().await, &contended, &owner()).await;
    busy(&scene.backend, AcquireRequest::new(&contended, &me, TTL)).await;
    scene.forget();
    turn(&scene.backend, &scene.key).await;
    assert_eq!(scene.statements(), "grant free_uncontended");
}

/// A session keeps the plans that it has made for a small table.
#[tokio::test]
async fn no_plan_scans_the_table_behind_a_pooler() {
    let scene = Scene::new().await;
    let server = &scene.server;
    server.sql("ALTER TABLE fencelock SET (autovacuum_enabled = off)");
    let pooler = PgBouncer::start(server);
    let (backend, me) = (client_of(&pooler.url()).await, owner());
    let keys: Vec<_> = (0..20).map(|n| key(&format!("k{n}"))).collect();
    for mode in ["auto", "force_generic_plan", "force_custom_plan"] {
        server.sql(&format!("ALTER SYSTEM SET plan_cache_mode = {mode}"));
        server.sql("SELECT pg_reload_conf()");
        scene.forget();
        for _ in 0..8 {
            // An attempt has one more lookup for a new row.
            server.sql("DELETE FROM fencelock");
            turn(&backend, &scene.key).await;
            turn_in_batches(&backend, &keys, &me).await;
        }
        let scans = "SELECT string_agg(DISTINCT name || ' ' || table_scans, ', ') FROM statements";
        assert_eq!(
            // Only a new connection sends this statement.
            server.sql(scans).replace(", recovery 0", ""),
            "acquire 0, free_batch 0, free_uncontended 0, grant 0",
            "{mode}"
        );
    }
}
