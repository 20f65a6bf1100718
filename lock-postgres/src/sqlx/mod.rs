//! Connections that are opened with the settings of an sqlx pool. `version.rs` is compiled once for
//! each version of sqlx.

use lock_core::backend::BackendError;

use crate::backend::PostgresBackend;

#[cfg(feature = "sqlx-0_8")]
#[path = "."]
mod v0_8 {
    use sqlx_0_8 as sqlx;

    fn raw_sql(text: &str) -> sqlx::RawSql<'_> {
        sqlx::raw_sql(text)
    }

    #[path = "version.rs"]
    mod version;
}

#[cfg(feature = "sqlx-0_9")]
#[path = "."]
mod v0_9 {
    use sqlx_0_9 as sqlx;

    /// The SQL contains no raw user input: see `statement/argument.rs`.
    fn raw_sql(text: &str) -> sqlx::RawSql {
        sqlx::raw_sql(sqlx::AssertSqlSafe(text))
    }

    #[allow(clippy::duplicate_mod, reason = "it gets another version of sqlx")]
    #[path = "version.rs"]
    mod version;
}

/// A `PgPool` of sqlx 0.8 or 0.9. This trait is implemented for a version's pool if the Cargo
/// feature for that version is enabled. Do not implement it outside this crate.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a pool of a version of sqlx that this build supports",
    note = "enable the feature for your version: `postgres-sqlx-0_8` or `postgres-sqlx-0_9`"
)]
pub trait SqlxPool {
    #[doc(hidden)]
    fn backend(&self) -> Result<PostgresBackend, BackendError>;
}

impl PostgresBackend {
    /// Creates a backend for the database of an sqlx 0.8 or 0.9 pool. Enable the Cargo feature for
    /// your version of sqlx.
    ///
    /// The backend has its own connections, so it keeps its locks while the pool is exhausted. It
    /// opens them the same way as the pool: with the pool's current options, TLS and
    /// `after_connect`. They do not count towards `max_connections`, and are opened on first use.
    ///
    /// sqlx has no pipelining: a request waits for the earlier ones on its connection. If the
    /// latency is in the range of seconds, this can delay renewals. [`connect`](Self::connect) has
    /// no such limit.
    ///
    /// Behind a pooler, the backend ignores a `SET search_path` or `SET ROLE` in `after_connect`,
    /// because it cannot tell that from the `SET` of another client. Call
    /// [`with_schema`](Self::with_schema) instead.
    ///
    /// PgBouncer has one pool for each user and database. If the application exhausts PgBouncer's
    /// pool, locks are lost. Behind PgBouncer, give the locks a user of their own.
    ///
    /// **Warning:** sqlx ignores `?schema=` and `?recovery_pause=` in a URL, so the backend can use
    /// another table or a shorter pause than your other processes. Call
    /// [`with_schema`](Self::with_schema) and `with_recovery_pause`.
    ///
    /// # Errors
    ///
    /// If the background thread cannot be spawned.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # #[cfg(feature = "sqlx-0_9")] use sqlx_0_9 as sqlx;
    /// # #[cfg(not(feature = "sqlx-0_9"))] use sqlx_0_8 as sqlx;
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let pool = sqlx::PgPool::connect("postgres://app@localhost/shop").await?;
    /// // `pool` is the `sqlx::PgPool` of the application.
    /// let backend = PostgresBackend::from_sqlx(&pool)?;
    /// backend.migrate().await?;
    /// let locks = Locks::new(backend);
    /// # fixtures::examples::take_a_lock(locks).await }
    /// ```
    pub fn from_sqlx(pool: &impl SqlxPool) -> Result<Self, BackendError> {
        pool.backend()
    }
}
