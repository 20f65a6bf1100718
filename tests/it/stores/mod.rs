//! What lock-core does on top of each real store.

use fencelock::{Connector, PostgresBackend};
use lock_testkit::server::PostgresServer;

use crate::support::*;

mod errors;
mod jobs;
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
        let connected = Connector::new(self.url(store)).connect_lazy().unwrap();
        let locks = connected.locks().with_prefix(format!("{store:?}:"));
        locks.with_ttl(3600 * SECOND).with_op_timeout(20 * SECOND)
    }

    fn url(&self, store: Store) -> String {
        match store {
            Store::Redis => self.redis[0].url(),
            Store::Fred => format!("fred+{}", self.redis[1].url()),
            Store::Postgres => self.postgres.url(),
            Store::Quorum => {
                let members = [Store::Redis, Store::Fred, Store::Postgres];
                members.map(|store| self.url(store)).join(" ")
            }
        }
    }
}
