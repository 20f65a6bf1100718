//! What lock-core does on top of each real store.

use std::sync::Arc;

use fencelock::{FredBackend, PostgresBackend, Quorum};
use lock_testkit::server::PostgresServer;

use crate::support::*;

mod runtime_end;
mod sets;

#[derive(Debug, Clone, Copy)]
enum Store {
    Redis,
    Fred,
    Postgres,
    Quorum,
}

const STORES: [Store; 4] = [Store::Redis, Store::Fred, Store::Postgres, Store::Quorum];

/// The servers of all stores.
struct Servers {
    redis: [RedisServer; 2],
    postgres: PostgresServer,
}

impl Servers {
    fn start() -> Self {
        let postgres = PostgresServer::start();
        postgres.sql(PostgresBackend::TABLE);
        let redis = [(); 2].map(|()| RedisServer::start());
        Self { redis, postgres }
    }

    /// The locks of a new process. Each store has keys of its own, which outlast the test.
    fn locks(&self, store: Store) -> Locks {
        let locks = Locks::from_arc(self.backend(store)).with_prefix(format!("{store:?}:"));
        locks.with_ttl(3600 * SECOND).with_op_timeout(20 * SECOND)
    }

    fn backend(&self, store: Store) -> Arc<dyn LockBackend> {
        let [one, other] = self.redis.each_ref().map(RedisServer::url);
        match store {
            Store::Redis => Arc::new(patient(Backend::builder(one)).connect_lazy().unwrap()),
            Store::Fred => Arc::new(FredBackend::builder(other).connect_lazy().unwrap()),
            Store::Postgres => {
                Arc::new(PostgresBackend::connect_lazy(self.postgres.url()).unwrap())
            }
            Store::Quorum => {
                let members = [Store::Redis, Store::Fred, Store::Postgres];
                Arc::new(Quorum::new(members.map(|store| self.backend(store))).unwrap())
            }
        }
    }
}
