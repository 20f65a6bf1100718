//! lock-postgres.

use std::sync::Arc;

use lock_postgres::PostgresBackend;
use lock_postgres::lock_core::{BackendError, ForceRelease, LockBackend};
use lock_postgres::tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use lock_postgres::tokio_postgres::{Client, Config, Socket};

use crate::{is, sends};

types! {
    PostgresBackend: Clone, ForceRelease, LockBackend;
}

const _: [&str; 2] = [PostgresBackend::TABLE, PostgresBackend::CHECK];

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
