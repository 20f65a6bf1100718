//! The deployment cases, with a pool of each version of sqlx.

use lock_core::BackendError;
use lock_postgres::PostgresBackend;
use lock_testkit::deployment::Deployment;
use lock_testkit::server::PostgresServer;

use crate::support::{server_and_client, url};

/// `MINOR` is the minor version of sqlx.
struct OneServer<const MINOR: u8>(PostgresServer);

impl<const MINOR: u8> Deployment for OneServer<MINOR> {
    type Backend = PostgresBackend;

    async fn start() -> Self {
        Self(server_and_client().await.0)
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<PostgresBackend, BackendError> {
        let url = url("postgres", &ports[..1]);
        let backend = match MINOR {
            #[cfg(feature = "sqlx-0_8")]
            8 => PostgresBackend::from_sqlx(&::sqlx_0_8::PgPool::connect_lazy(&url).unwrap())?,
            #[cfg(feature = "sqlx-0_9")]
            9 => PostgresBackend::from_sqlx(&::sqlx_0_9::PgPool::connect_lazy(&url).unwrap())?,
            _ => unreachable!("no case uses this version"),
        };
        backend.migrate().await.map(|()| backend)
    }
}

#[cfg(feature = "sqlx-0_8")]
mod sqlx_0_8 {
    lock_testkit::backend_tests!(deployment = super::OneServer<8>, only connections);
}

// A pool has one host, and the application changes its password.
#[cfg(feature = "sqlx-0_9")]
mod sqlx_0_9 {
    lock_testkit::backend_tests!(deployment = super::OneServer<9>, only network, latency);
}
