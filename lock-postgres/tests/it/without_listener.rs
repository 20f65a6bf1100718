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

macro_rules! cases_of_waiters {
    ([] $($group:ident $cases:tt)*) => { $(cases_of_waiters!($group $cases);)* };
    (waiting $cases:tt) => { cases_of_waiters!(run waiting $cases); };
    (shared $cases:tt) => { cases_of_waiters!(run shared $cases); };
    (counted $cases:tt) => { cases_of_waiters!(run counted $cases); };
    ($other:ident $cases:tt) => {};
    (run $group:ident { $($case:ident $([$($need:ident)+])?)* }) => {$(
        #[test]
        fn $case() {
            lock_testkit::run_case::<Postgres<WithoutListener>, _>(
                lock_testkit::case!($group $case $([$($need)+])?),
                lock_testkit::cases::$group::$case,
            );
        }
    )*};
}

lock_testkit::for_each_case! { [cases_of_waiters] }
