//! The settings of a backend that are needed before it connects.

use std::error::Error;
use std::fmt;

use lock_core::BackendError;
use lock_core::backend::kit::CredentialsSource;

use crate::backend::PostgresBackend;
use crate::client::Connector;
use crate::url;

/// Connects a [`PostgresBackend`]. [`PostgresBackend::builder`] creates it.
#[derive(Clone)]
#[must_use = "it does nothing until `connect` or `connect_lazy` is called"]
pub struct PostgresBackendBuilder {
    url: String,
    credentials: Option<CredentialsSource>,
}

impl PostgresBackend {
    /// Settings for the database at `url`: see [`connect`](Self::connect).
    ///
    /// ```
    /// # use lock_postgres::PostgresBackend;
    /// # async fn read_user_and_password() -> std::io::Result<(String, String)> {
    /// #     Ok(("app".to_owned(), std::fs::read_to_string("/run/secrets/password")?))
    /// # }
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = PostgresBackend::builder("postgres://app@localhost/shop")
    ///     .with_credentials(read_user_and_password)
    ///     .connect()
    ///     .await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> PostgresBackendBuilder {
        PostgresBackendBuilder {
            url: url.as_ref().to_owned(),
            credentials: None,
        }
    }
}

impl PostgresBackendBuilder {
    /// Asks for user and password each time that a connection is opened: for passwords that expire
    /// or are rotated. They replace those of the URL. An empty user stands for the one of the URL.
    ///
    /// The function may take up to 30 seconds. Its error becomes a part of a [`Transient`] error,
    /// so it must not contain a secret. A refusal by the server is transient too, because the next
    /// credentials may be right.
    ///
    /// [`Transient`]: lock_core::BackendErrorKind::Transient
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), lock_postgres::lock_core::BackendError> {
    /// # use lock_postgres::PostgresBackend;
    /// let backend = PostgresBackend::builder("postgres://app@127.0.0.1/shop")
    ///     .with_credentials(|| async {
    ///         let password = std::fs::read_to_string("/run/secrets/postgres")?;
    ///         Ok::<_, std::io::Error>((String::new(), password.trim_end().to_owned()))
    ///     })
    ///     .connect()
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_credentials<R, E>(mut self, ask: impl Fn() -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Result<(String, String), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.credentials = Some(CredentialsSource::new(ask));
        self
    }

    /// Connects to the database.
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or there is no connection.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost but the connection.
    pub async fn connect(self) -> Result<PostgresBackend, BackendError> {
        let backend = self.connect_lazy()?;
        backend.store.database.connect().await?;
        Ok(backend)
    }

    /// Like [`connect`](Self::connect), but connects at the first call.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn connect_lazy(self) -> Result<PostgresBackend, BackendError> {
        let settings = url::parse(&self.url)?;
        let table = settings.table.clone();
        let connector = Connector::from_url(settings, self.credentials.clone())?;
        Ok(PostgresBackend {
            credentials: self.credentials,
            ..PostgresBackend::own(connector, table)?
        })
    }
}

/// Without the URL, which may contain a password.
impl fmt::Debug for PostgresBackendBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresBackendBuilder")
            .finish_non_exhaustive()
    }
}
