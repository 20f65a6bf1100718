//! The conformance suite on a server. Cases share one, except for those that disturb it.

use std::marker::PhantomData;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use lock_core::{ForceRelease, LockKey};
use lock_postgres::PostgresBackend;
use lock_testkit::server::{PgBouncer, PostgresServer};
use lock_testkit::{Ability, Case, Fixture, Gap};

use crate::support::connect;

/// A pooler hides the end of an idle session from its clients. So this first waits a little for a
/// request.
const CUT_DURING_A_REQUEST: &str = "DO $$ BEGIN
  FOR round IN 1..200 LOOP
    PERFORM pg_stat_clear_snapshot();
    EXIT WHEN EXISTS (SELECT FROM pg_stat_activity WHERE state = 'active'
      AND backend_type = 'client backend' AND pid <> pg_backend_pid());
    PERFORM pg_sleep(0.001);
  END LOOP;
  PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
  WHERE backend_type = 'client backend' AND pid <> pg_backend_pid();
END $$";

/// How clients connect.
pub(crate) trait Kind: Send + Sync + 'static {
    const HAS_POOLER: bool = false;
    const IS_MIGRATED: bool = true;

    /// A client of the server at the first URL. The second one leads through a pooler.
    fn client(server: &str, pooler: &str) -> impl Future<Output = PostgresBackend> + Send;
}

/// A server, and perhaps a pooler in front of it.
struct Instance {
    server: Mutex<PostgresServer>,
    _pooler: Option<PgBouncer>,
    /// URLs of the server and of the pooler.
    urls: [String; 2],
}

static SHARED: LazyLock<Arc<Instance>> = LazyLock::new(|| Instance::start(false, true));
static SHARED_WITH_POOLER: LazyLock<Arc<Instance>> = LazyLock::new(|| Instance::start(true, true));
static SHARED_UNMIGRATED: LazyLock<Arc<Instance>> = LazyLock::new(|| Instance::start(false, false));

impl Instance {
    fn start(has_pooler: bool, is_migrated: bool) -> Arc<Self> {
        let server = PostgresServer::start();
        server.sql(PostgresBackend::TABLE);
        if is_migrated {
            server.sql(PostgresBackend::MIGRATION);
        }
        let pooler = has_pooler.then(|| PgBouncer::start(&server));
        let url = pooler.as_ref().map(PgBouncer::url).unwrap_or_default();
        Arc::new(Self {
            urls: [server.url(), url],
            server: Mutex::new(server),
            _pooler: pooler,
        })
    }
}

pub(crate) struct Postgres<K: Kind> {
    /// `None` in another process than the one that started the server.
    instance: Option<Arc<Instance>>,
    urls: [String; 2],
    kind: PhantomData<K>,
}

impl<K: Kind> Postgres<K> {
    fn on(instance: Arc<Instance>) -> Self {
        Self {
            urls: instance.urls.clone(),
            instance: Some(instance),
            kind: PhantomData,
        }
    }

    fn server(&self) -> MutexGuard<'_, PostgresServer> {
        let instance = self.instance.as_ref().expect("this process has the server");
        let server = instance.server.lock();
        server.unwrap_or_else(PoisonError::into_inner)
    }

    async fn change(&self, statement: &str, key: &LockKey) -> bool {
        let client = connect(&self.urls[0]).await;
        let changed = client.execute(statement, &[&key.as_str().as_bytes()]).await;
        changed.expect("the row is changed");
        true
    }
}

impl<K: Kind> Fixture for Postgres<K> {
    type Backend = PostgresBackend;
    // A row of the table is always a lock.
    const GAPS: &'static [Gap] = if K::IS_MIGRATED {
        &[Gap::Obstruct]
    } else {
        &[Gap::Obstruct, Gap::Order, Gap::Wakeups]
    };
    const ALSO: &'static [Ability] = if K::IS_MIGRATED {
        &[
            Ability::Shared,
            Ability::Counted,
            Ability::Mending,
            Ability::EachHolder,
            Ability::PastLoss,
        ]
    } else {
        &[Ability::Mending, Ability::PastLoss]
    };

    async fn start() -> Self {
        Self::on(Instance::start(K::HAS_POOLER, K::IS_MIGRATED))
    }

    async fn start_for(case: &Case) -> Self {
        if case.disturbs() {
            return Self::start().await;
        }
        let shared = match (K::HAS_POOLER, K::IS_MIGRATED) {
            (true, _) => &SHARED_WITH_POOLER,
            (false, true) => &SHARED,
            (false, false) => &SHARED_UNMIGRATED,
        };
        // Starting it blocks.
        let shared = tokio::task::spawn_blocking(move || Arc::clone(shared)).await;
        Self::on(shared.expect("the server has started"))
    }

    async fn client(&self) -> PostgresBackend {
        let [server, pooler] = &self.urls;
        K::client(server, pooler).await
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.change("DELETE FROM fencelock WHERE key = $1", key)
            .await
    }

    async fn expire(&self, key: &LockKey) -> bool {
        let statement = "UPDATE fencelock SET ends = clock_timestamp() WHERE key = $1";
        self.change(statement, key).await
    }

    async fn restart(&self) -> bool {
        let mut server = self.server();
        // This commit writes those before it that have not waited for the disk. Without it, a lock
        // that was just released would be held until its ttl ends.
        server.sql("SELECT txid_current()");
        server.restart();
        true
    }

    async fn stop(&self) -> bool {
        self.server().stop();
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        let server = self.server();
        if stalled {
            server.pause();
        } else {
            server.resume();
        }
        true
    }

    async fn cut_connections(&self) -> bool {
        if K::HAS_POOLER {
            self.server().sql(CUT_DURING_A_REQUEST);
        } else {
            self.server().cut_connections();
        }
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.client().await))
    }

    fn address(&self) -> Option<String> {
        Some(self.urls.join(" "))
    }

    async fn join(address: String) -> Option<Self> {
        let (server, pooler) = address.split_once(' ')?;
        Some(Self {
            instance: None,
            urls: [server.to_owned(), pooler.to_owned()],
            kind: PhantomData,
        })
    }
}
