//! PostgreSQL, with connections of our own.

use fixtures::postgres::{Kind, Postgres};
use lock_postgres::PostgresBackend;

struct Direct;

impl Kind for Direct {
    async fn client(server: &str, _: &str) -> PostgresBackend {
        PostgresBackend::connect(server).await.unwrap()
    }
}

lock_testkit::conformance!(Postgres<Direct>);
lock_testkit::extended_conformance!(Postgres<Direct>);
