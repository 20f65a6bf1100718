//! The deployment cases of lock-testkit, with connections of our own.

use std::future::ready;

use lock_core::BackendError;
use lock_postgres::PostgresBackend;
use lock_testkit::deployment::{Deployment, Password, User, UserChange};
use lock_testkit::server::PostgresServer;

use crate::support::url;

/// A primary, and after it its standby if there is one.
struct Servers<const HAS_STANDBY: bool>(Vec<PostgresServer>);

impl<const HAS_STANDBY: bool> Deployment for Servers<HAS_STANDBY> {
    type Backend = PostgresBackend;

    async fn start() -> Self {
        let primary = PostgresServer::start();
        primary.sql(PostgresBackend::TABLE);
        primary.sql(PostgresBackend::MIGRATION);
        let standby = HAS_STANDBY.then(|| primary.start_standby());
        Self([primary].into_iter().chain(standby).collect())
    }

    fn ports(&self) -> Vec<u16> {
        self.0.iter().map(PostgresServer::port).collect()
    }

    async fn client(&self, ports: &[u16]) -> Result<PostgresBackend, BackendError> {
        PostgresBackend::connect(url("postgres", ports)).await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<PostgresBackend, BackendError> {
        PostgresBackend::builder(url("postgres", ports)).connect_lazy()
    }

    async fn misconfigured_clients(&self, ports: &[u16]) -> Vec<(PostgresBackend, &'static str)> {
        self.set_password("right").await;
        let client = |url| PostgresBackend::builder(url).connect_lazy().unwrap();
        vec![
            (client(url("app:wrong", ports)), "password"),
            #[cfg(feature = "tls-ring")]
            (client(url("postgres", ports) + "?sslmode=require"), "TLS"),
        ]
    }

    /// Each `Query` and each `Sync` gets an `ErrorResponse` and a `ReadyForQuery`.
    fn unknown_error(mut requests: &[u8]) -> Vec<u8> {
        let mut answers = Vec::new();
        while let Some(([kind, length @ ..], _)) = requests.split_first_chunk::<5>() {
            if matches!(kind, b'Q' | b'S') {
                answers.extend(b"E\0\0\0\x1bSERROR\0CZZ999\0Mbroken\0\0Z\0\0\0\x05I");
            }
            let end = 1 + u32::from_be_bytes(*length) as usize;
            requests = requests.get(end..).unwrap_or_default();
        }
        answers
    }

    async fn back_up(&self) {
        self.0[0].sql("CREATE TABLE backup AS TABLE fencelock");
    }

    async fn restore(&self) {
        self.0[0].sql("DELETE FROM fencelock; INSERT INTO fencelock TABLE backup");
        self.0[0].cut_connections();
    }

    async fn demote(&self) {
        self.0[0].switch_over_to(&self.0[1]);
    }

    async fn change_user(&self, name: &str, change: UserChange) {
        self.0[0].sql(&match change {
            UserChange::Create => format!("CREATE USER {name}; GRANT ALL ON fencelock TO {name}"),
            UserChange::Revoke => format!("DROP OWNED BY {name}"),
            UserChange::Drop => format!("DROP OWNED BY {name}; DROP ROLE {name}"),
        });
    }

    async fn client_with_user(
        &self,
        ports: &[u16],
        user: User,
    ) -> Result<PostgresBackend, BackendError> {
        let builder = PostgresBackend::builder(url("app", ports))
            .with_credentials(move || user.credentials());
        builder.connect().await
    }

    async fn set_password(&self, password: &str) {
        self.0[0].set_password("app", password);
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<PostgresBackend, BackendError> {
        let ask = move || ready(Ok::<_, !>((String::new(), password.get())));
        let builder = PostgresBackend::builder(url("app", ports));
        builder.with_credentials(ask).connect().await
    }
}

mod one_server {
    lock_testkit::backend_tests!(deployment = super::Servers<false>, except failover, demotion);
}

mod with_a_standby {
    lock_testkit::backend_tests!(deployment = super::Servers<true>, only failover, demotion);
}
