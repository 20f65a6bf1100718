//! PostgreSQL, with connections of our own.

use fixtures::postgres::{Kind, Postgres};
use lock_postgres::PostgresBackend;

struct Direct;

impl Kind for Direct {
    async fn client(server: &str, _: &str) -> PostgresBackend {
        PostgresBackend::connect(server).await.unwrap()
    }
}

lock_testkit::backend_tests!(fixture = Postgres<Direct>);
