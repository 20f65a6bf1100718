//! lock-postgres.

use std::sync::Arc;

use lock_postgres::lock_core::{
    BackendError, CheckStatement, ForceRelease, LockBackend, LockError, LockGuard, LossHandle, Term,
};
use lock_postgres::tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use lock_postgres::tokio_postgres::{Client, Config, IsolationLevel, Socket, Transaction};
use lock_postgres::{LockCheck, PostgresBackend, TransactionSource};

use crate::{is, returns, sends};

types! {
    LockCheck: Clone, From<&'static LockGuard>, From<&'static Term>, From<LossHandle>;
    PostgresBackend: Clone, ForceRelease, LockBackend;
}

const _: [&str; 3] = [
    PostgresBackend::TABLE,
    PostgresBackend::MIGRATION,
    PostgresBackend::CHECK,
];

functions! {
    PostgresBackend {
        from_client: fn(Arc<Client>) -> PostgresBackend,
        without_wakeups: fn(PostgresBackend) -> PostgresBackend,
    }
}

const fn unlogged(backend: PostgresBackend) -> PostgresBackend {
    backend.with_unlogged_table()
}

fn connect<U: AsRef<str> + Send>([now, later, listener]: [U; 3], backend: PostgresBackend) {
    sends::<Result<PostgresBackend, BackendError>>(PostgresBackend::connect(now));
    is::<Result<PostgresBackend, BackendError>>(PostgresBackend::connect_lazy(later));
    sends::<Result<(), BackendError>>(backend.create_table());
    is::<Result<PostgresBackend, BackendError>>(backend.with_listener(listener));
}

fn from_config<T>(config: Config, tls: T) -> Result<PostgresBackend, BackendError>
where
    T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
    T::Stream: Send + Sync,
    T::TlsConnect: Send + Sync,
    <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
{
    PostgresBackend::from_config(config, tls)
}

#[cfg(any(feature = "postgres-deadpool", feature = "lock-postgres-deadpool"))]
const _: fn(lock_postgres::deadpool_postgres::Pool) -> PostgresBackend = PostgresBackend::from_pool;

builder!(lock_postgres: PostgresBackend, PostgresBackendBuilder);
credentials!(lock_postgres::PostgresBackendBuilder);

constant! {
    LockCheck {
        with_idle_limit(it: LockCheck, limit: Option<std::time::Duration>) -> LockCheck;
        with_isolation(it: LockCheck, level: IsolationLevel) -> LockCheck;
    }
}

fn migrate<S: AsRef<str>>(backend: PostgresBackend, schema: S) {
    sends::<Result<(), BackendError>>(backend.migrate());
    is::<Result<PostgresBackend, BackendError>>(backend.with_schema(schema));
}

fn begin<S: fencelock::TransactionSource, L: Into<LockCheck>>(
    backend: &PostgresBackend,
    source: S,
    lock: L,
) {
    returns::<Result<<S as TransactionSource>::Transaction, LockError>>(
        backend.begin_checked(source, lock),
    );
}

fn check_statement(backend: &PostgresBackend, lock: impl Into<LockCheck>) {
    is::<Result<CheckStatement, LockError>>(backend.check_statement(lock));
}

fn begin_on_client(backend: &PostgresBackend, client: &mut Client, guard: &LockGuard) {
    sends::<Result<Transaction<'_>, LockError>>(backend.begin_checked(client, guard));
}

#[cfg(any(feature = "postgres-deadpool", feature = "lock-postgres-deadpool"))]
fn begin_on_deadpool(
    backend: &PostgresBackend,
    client: &mut lock_postgres::deadpool_postgres::Client,
    term: &Term,
) {
    use lock_postgres::deadpool_postgres::Transaction;
    sends::<Result<Transaction<'_>, LockError>>(backend.begin_checked(client, term));
}

macro_rules! sqlx {
    ($($feature:literal: $sqlx:ident),*) => {$(
        #[cfg(feature = $feature)]
        fn $sqlx(backend: &PostgresBackend, pool: &$sqlx::PgPool, guard: &LockGuard) {
            type Transaction = $sqlx::Transaction<'static, $sqlx::Postgres>;
            types! { $sqlx::PgPool: fencelock::SqlxPool, lock_postgres::SqlxPool; }
            is::<Result<PostgresBackend, BackendError>>(PostgresBackend::from_sqlx(pool));
            sends::<Result<Transaction, LockError>>(backend.begin_checked(pool, guard));
        }
    )*};
}
sqlx!("postgres-sqlx-0_8": sqlx_0_8, "postgres-sqlx-0_9": sqlx_0_9);
