//! fencelock, with each of its stores.

use std::sync::Arc;
use std::time::Duration;

use fencelock::{
    FredBackend, LocalHandoff, LockBackend, LockGuard, Locks, MemoryBackend, PostgresBackend,
    Quorum, RedisBackend, RenewalPolicy,
};
use sqlx::postgres::{PgConnectOptions, PgPool};

use crate::client::{Client, PATIENCE, Target};

fn locks(backend: impl LockBackend, target: &Target) -> Locks {
    Locks::new(backend).with_ttl(target.ttl)
}

async fn take(locks: &Locks, key: &str) -> LockGuard {
    locks.lock(key).acquire().await.expect("granted")
}

async fn take_shared(locks: &Locks, key: &str) -> LockGuard {
    let lock = locks.lock(key).shared();
    lock.acquire().await.expect("granted")
}

async fn give_back(guard: LockGuard) {
    if let Err(error) = guard.release().await {
        // A lost lock shows in the figures.
        eprintln!("not released: {error}");
    }
}

/// fencelock with `redis`.
#[derive(Clone)]
pub(crate) struct OnRedis(Locks);

impl Client for OnRedis {
    type Held = LockGuard;

    const SENDS: &[&str] = &["evalsha", "eval", "subscribe", "unsubscribe"];

    fn name() -> String {
        "fencelock (redis)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let builder = RedisBackend::builder(&target.url).with_connect_timeout(PATIENCE);
        let backend = builder.connect().await;
        Self(locks(backend.expect("a connection"), target))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn take_shared(&self, key: &str) -> LockGuard {
        take_shared(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// fencelock on several servers. With `SILENT`, the first of them does not answer.
#[derive(Clone)]
pub(crate) struct OnQuorum<const SILENT: bool>(Locks);

impl<const SILENT: bool> Client for OnQuorum<SILENT> {
    type Held = LockGuard;

    fn name() -> String {
        let silent = if SILENT { ", one server is silent" } else { "" };
        format!("fencelock (quorum){silent}")
    }

    async fn connect(target: &Target) -> Self {
        let stores = target.urls().into_iter().map(|url| {
            let store = RedisBackend::builder(url).connect_lazy();
            Arc::new(store.expect("a URL")) as Arc<dyn LockBackend>
        });
        Self(locks(Quorum::new(stores).expect("a quorum"), target))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// fencelock with `fred`.
#[derive(Clone)]
pub(crate) struct OnFred(Locks);

impl Client for OnFred {
    type Held = LockGuard;

    const SENDS: &[&str] = OnRedis::SENDS;

    fn name() -> String {
        "fencelock (fred)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let builder = FredBackend::builder(&target.url).with_connect_timeout(PATIENCE);
        let backend = builder.connect().await;
        Self(locks(backend.expect("a connection"), target))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn take_shared(&self, key: &str) -> LockGuard {
        take_shared(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// fencelock with `redis`, without renewals.
#[derive(Clone)]
pub(crate) struct OnRedisUnrenewed(Locks);

impl Client for OnRedisUnrenewed {
    type Held = LockGuard;

    const SENDS: &[&str] = OnRedis::SENDS;

    fn name() -> String {
        "fencelock (redis), no renewal".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let locks = OnRedis::connect(target).await.0;
        Self(locks.with_renewal(RenewalPolicy::never()))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// fencelock with `redis`, which keeps a released lock for a task that comes back.
#[derive(Clone)]
pub(crate) struct Lingering(Locks);

impl Client for Lingering {
    type Held = LockGuard;

    const SENDS: &[&str] = OnRedis::SENDS;

    fn name() -> String {
        "fencelock (redis), linger".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let handoff = LocalHandoff::default().with_linger(Duration::from_millis(1));
        Self(OnRedis::connect(target).await.0.with_local_handoff(handoff))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// fencelock with `postgres`.
#[derive(Clone)]
pub(crate) struct OnPostgres(Locks);

impl Client for OnPostgres {
    type Held = LockGuard;

    fn name() -> String {
        "fencelock (postgres)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let backend = PostgresBackend::connect(&target.url)
            .await
            .expect("a connection");
        backend.create_table().await.expect("a table");
        Self(locks(backend, target))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// fencelock with the settings of an sqlx pool.
#[derive(Clone)]
pub(crate) struct OnSqlx(Locks);

impl Client for OnSqlx {
    type Held = LockGuard;

    fn name() -> String {
        "fencelock (postgres), from_sqlx".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let options: PgConnectOptions = target.url.parse().expect("a URL");
        // PgBouncer rejects this setting.
        let pool = PgPool::connect_lazy_with(options.extra_float_digits(None));
        let backend = PostgresBackend::from_sqlx(&pool).expect("a thread");
        backend.create_table().await.expect("a table");
        Self(locks(backend, target))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// A semaphore of fencelock with `postgres`.
#[derive(Clone)]
pub(crate) struct PostgresSemaphore(Locks);

impl Client for PostgresSemaphore {
    type Held = LockGuard;

    const PERMITS: u32 = 4;

    fn name() -> String {
        format!("fencelock (postgres), {} permits", Self::PERMITS)
    }

    async fn connect(target: &Target) -> Self {
        Self(<OnPostgres>::connect(target).await.0)
    }

    async fn take(&self, key: &str) -> LockGuard {
        let semaphore = self.0.lock(key).permits(Self::PERMITS);
        semaphore.acquire().await.expect("granted")
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}

/// fencelock with `memory`. Each acquisition names the lock anew.
#[derive(Clone)]
pub(crate) struct InMemory(Locks);

impl Client for InMemory {
    type Held = LockGuard;

    fn name() -> String {
        "fencelock (memory)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self(locks(MemoryBackend::new(), target))
    }

    async fn take(&self, key: &str) -> LockGuard {
        take(&self.0, key).await
    }

    async fn give_back(&self, guard: LockGuard) {
        give_back(guard).await;
    }
}
