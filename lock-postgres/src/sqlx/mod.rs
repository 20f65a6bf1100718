//! Connections that are made as a pool of sqlx makes them. `version.rs` is compiled once for each
//! version of sqlx.

use lock_core::BackendError;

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

    /// The text has no text of users in it: see `statement/argument.rs`.
    fn raw_sql(text: &str) -> sqlx::RawSql {
        sqlx::raw_sql(sqlx::AssertSqlSafe(text))
    }

    #[allow(clippy::duplicate_mod, reason = "it gets another version of sqlx")]
    #[path = "version.rs"]
    mod version;
}

/// `PgPool` of sqlx 0.8 or 0.9, with the feature for that version. Only this crate implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a pool of a version of sqlx that this build supports",
    note = "enable the feature for your version: `postgres-sqlx-0_8` or `postgres-sqlx-0_9`"
)]
pub trait SqlxPool {
    #[doc(hidden)]
    fn backend(&self) -> Result<PostgresBackend, BackendError>;
}

impl PostgresBackend {
    /// Locks in the database of a pool of sqlx 0.8 or 0.9. Each version has a feature.
    ///
    /// The backend has connections of its own, so it keeps its locks while the pool is exhausted.
    /// They are made as the pool makes them: with its present options, its TLS and its
    /// `after_connect`. They come on top of `max_connections`, and are opened at the first call.
    ///
    /// sqlx has no pipelining: a request waits for the earlier ones on its connection. At a latency
    /// of seconds, that can delay renewals. [`connect`](Self::connect) has no such limit.
    ///
    /// **Warning:** PgBouncer has one pool for each user and database. If the application exhausts
    /// that one, locks are lost. Behind PgBouncer, give the locks a user of their own.
    ///
    /// **Warning:** sqlx ignores `?schema=` in a URL. Call [`with_schema`](Self::with_schema).
    ///
    /// # Errors
    ///
    /// If the system has no thread left.
    ///
    /// ```
    /// # use lock_postgres::{PostgresBackend, lock_core::Locks};
    /// # use lock_postgres::SqlxPool;
    /// # async fn doc(pool: impl SqlxPool) -> Result<(), Box<dyn std::error::Error>> {
    /// // `pool` is the `sqlx::PgPool` of the application.
    /// let backend = PostgresBackend::from_sqlx(&pool)?;
    /// backend.migrate().await?;
    /// let locks = Locks::new(backend);
    /// # Ok(()) }
    /// ```
    pub fn from_sqlx(pool: &impl SqlxPool) -> Result<Self, BackendError> {
        pool.backend()
    }
}
