//! The conformance cases of waiters, behind PgBouncer without a listener, where they poll.
//!
//! The backend declares wake-ups before it can know that they fail. So the whole suite does not
//! apply: it checks the declared gaps, and one case of cancellation waits for a subscription.

use fixtures::postgres::{Kind, Postgres};
use lock_postgres::PostgresBackend;

struct WithoutListener;

impl Kind for WithoutListener {
    const HAS_POOLER: bool = true;
    const HAS_WAKEUPS: bool = false;

    async fn client(_: &str, pooler: &str) -> PostgresBackend {
        PostgresBackend::connect(pooler).await.unwrap()
    }
}

lock_testkit::backend_tests!(fixture = Postgres<WithoutListener>, only waiting, shared, counted);
