//! The settings of a backend that are needed before it connects.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::kit::{Boxed, CredentialsSource, RecoveryPause, boxed};

use crate::backend::PostgresBackend;
use crate::client::Connector;
use crate::url;

/// A builder for a [`PostgresBackend`], created by [`PostgresBackend::builder`].
///
/// # URLs
///
/// A URL has the same meaning as for psql and sqlx. If it has a setting that the library cannot
/// honour, it is rejected, and the error says why. Besides the forms in the
/// [guide](crate::guide#urls), these work too:
///
/// - `postgres://user@%2Frun%2Fpostgresql/database`, for a Unix socket
/// - `host=db dbname=shop`, `jdbc:postgresql://..` and `postgresql+psycopg2://..`
///
/// | Parameters | Effect |
/// |---|---|
/// | `schema`, `currentSchema`, `options[search_path]`, `options` | choose the table |
/// | `recovery_pause`, such as `10s` or `0` | sets the [recovery pause](PostgresBackend::with_recovery_pause) |
/// | `sslmode`, `sslrootcert`, `sslcert`, `sslkey`, `channel_binding`, and sqlx's names for them | configure TLS |
/// | `passfile`, `connect_timeout`, `application_name`, `keepalives_count` and the like | as in libpq |
/// | settings of pools and caches, such as `pgbouncer`, `pipelining` and `statement-cache-capacity` | none |
/// | `service`, `sslcrl`, `sslpassword`, `require_auth`, `gssencmode=require`, unknown ones | the URL is rejected |
///
/// As for psql, a `host=` parameter replaces any host before it, so separate several hosts with
/// commas. A URL is rejected if it repeats `options`, or if one parameter requires TLS and another
/// overrides it.
///
/// By default, a login times out after 15 s per host. After such a timeout, later logins get more
/// time. Set `connect_timeout` to use a fixed limit instead.
///
/// # Variables
///
/// `PGHOST`, `PGPORT`, `PGUSER`, `PGDATABASE`, `PGPASSWORD`, `PGPASSFILE` or `~/.pgpass`,
/// `PGSSLMODE` and the other TLS environment variables supply the settings that the URL omits.
///
/// `PGHOSTADDR` and `PGOPTIONS` apply only to a URL without a host. A URL with a host is rejected
/// if they would make psql use another server or schema, and the error says what to add to the URL.
/// With `PGSERVICE`, the URL must name the host, the port, the user, the database and `sslmode`.
///
/// # TLS
///
/// TLS needs fencelock's feature `tls`, or `postgres-tls` if your program already uses rustls.
/// Without either, `sslmode=allow` and `prefer` do not encrypt.
/// [`PostgresBackend::from_config`] takes a TLS library of your own.
///
/// The page "Stores" (`fencelock::guide::stores`) has a table of all `sslmode` values. TLS differs
/// from psql in these points:
///
/// - `require` always checks the certificate. Without `sslrootcert`, it trusts the CAs of the
///   system or of `SSL_CERT_FILE`.
/// - A certificate in `sslrootcert` is trusted regardless of its validity period, its key usage or
///   a `CA:FALSE` constraint. It may be self-signed.
/// - With `prefer`, a failed handshake is an error, and does not lead to an unencrypted connection.
/// - Files in `~/.postgresql` are used only if a parameter or a variable names them.
/// - Server keys on the curve P-521 are not supported.
#[derive(Clone)]
#[must_use = "it does nothing until `connect` or `connect_lazy` is called"]
pub struct PostgresBackendBuilder {
    url: String,
    credentials: Option<CredentialsSource>,
    recovery_pause: Option<RecoveryPause>,
}

impl PostgresBackend {
    /// Returns a builder for the database at `url`: see [`connect`](Self::connect).
    ///
    /// ```
    /// # use lock_postgres::PostgresBackend;
    /// # async fn read_user_and_password() -> std::io::Result<(String, String)> {
    /// #     Ok(("app".to_owned(), "password".to_owned()))
    /// # }
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = PostgresBackend::builder("postgres://app@localhost/shop")
    ///     .with_credentials(read_user_and_password)
    ///     .connect()
    ///     .await?;
    /// # backend.migrate().await?;
    /// # fixtures::examples::take_a_lock_on(backend).await }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> PostgresBackendBuilder {
        PostgresBackendBuilder {
            url: url.as_ref().to_owned(),
            credentials: None,
            recovery_pause: None,
        }
    }
}

impl PostgresBackendBuilder {
    /// Sets a callback that returns the user and password for each new connection. Use it for
    /// passwords that expire or are rotated. The returned credentials replace those in the URL. An
    /// empty user means the user of the URL.
    ///
    /// The callback may take up to 30 seconds. Its error is included in a [`Transient`] error, so
    /// it must not contain a secret. If the server rejects the credentials, the error is also
    /// transient, because the callback may return valid ones next time.
    ///
    /// [`Transient`]: lock_core::BackendErrorKind::Transient
    ///
    /// ```
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use lock_postgres::PostgresBackend;
    /// let backend = PostgresBackend::builder("postgres://app@127.0.0.1/shop")
    ///     .with_credentials(|| async {
    ///         let password = std::fs::read_to_string("/run/secrets/postgres")?;
    ///         Ok::<_, std::io::Error>((String::new(), password.trim_end().to_owned()))
    ///     })
    ///     .connect()
    ///     .await?;
    /// # backend.migrate().await?;
    /// # fixtures::examples::take_a_lock_on(backend).await }
    /// ```
    pub fn with_credentials<R, E>(mut self, ask: impl Fn() -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Result<(String, String), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.credentials = Some(CredentialsSource::new(ask));
        self
    }

    /// Sets the length of the [recovery pause](PostgresBackend::with_recovery_pause), instead of
    /// `recovery_pause` in the URL.
    pub const fn with_recovery_pause(mut self, length: Duration) -> Self {
        self.recovery_pause = Some(RecoveryPause::new(length));
        self
    }

    /// Connects to the database.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or the connection fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future abandons the connection attempt, and has no other effect.
    pub async fn connect(self) -> Result<PostgresBackend, BackendError> {
        self.connect_boxed().await
    }

    /// Keeps the code for connecting out of the caller's crate.
    fn connect_boxed(self) -> Boxed<'static, Result<PostgresBackend, BackendError>> {
        boxed(async move {
            let backend = self.connect_lazy()?;
            backend.store.database.connect().await?;
            Ok(backend)
        })
    }

    /// Like [`connect`](Self::connect), but connects on first use.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn connect_lazy(self) -> Result<PostgresBackend, BackendError> {
        let settings = url::parse(&self.url)?;
        let table = settings.table.clone();
        let pause = self.recovery_pause.unwrap_or(settings.recovery_pause);
        let connector = Connector::from_url(settings, self.credentials.clone())?;
        Ok(PostgresBackend {
            credentials: self.credentials,
            ..PostgresBackend::own(connector, table, pause)?
        })
    }
}

/// Omits the URL, which may contain a password.
impl fmt::Debug for PostgresBackendBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresBackendBuilder")
            .finish_non_exhaustive()
    }
}
