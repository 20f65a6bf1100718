//! The conformance suite on each deployment other than one plain server.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
mod without_listener;

use fixtures::postgres::{Kind, Postgres};
use lock_core::BackendErrorKind;
use lock_postgres::PostgresBackend;

use crate::support::*;

struct ThroughPooler;

impl Kind for ThroughPooler {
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
    lock_testkit::backend_tests!(fixture = super::Postgres<super::ThroughPooler>);
}

mod without_the_migration {
    use super::*;

    struct Unmigrated;

    impl Kind for Unmigrated {
        const IS_MIGRATED: bool = false;

        /// With wake-ups, the backend declares an order that only the migration brings.
        async fn client(server: &str, _: &str) -> PostgresBackend {
            client_of(server).await.without_wakeups()
        }
    }

    // The model in the group `extended` takes shared locks, which need the migration.
    lock_testkit::backend_tests!(fixture = Postgres<Unmigrated>, only conformance, opt_in);
}

#[cfg(feature = "sqlx-0_9")]
mod sqlx_0_9 {
    use super::*;

    struct OnSqlx;

    impl Kind for OnSqlx {
        async fn client(server: &str, _: &str) -> PostgresBackend {
            let pool = ::sqlx_0_9::PgPool::connect_lazy(server).unwrap();
            PostgresBackend::from_sqlx(&pool).unwrap()
        }
    }

    lock_testkit::backend_tests!(fixture = Postgres<OnSqlx>);
}
