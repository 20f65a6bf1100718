//! The settings of a backend that are needed before it connects.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use lock_core::backend::kit::{Boxed, CredentialsSource, boxed};
use lock_core::backend::{BackendError, SharedRuntime};

use crate::backend::EtcdBackend;
use crate::client::{Client, Connector};
use crate::layout::Folder;
use crate::locks::Store;
use crate::url::Url;
use crate::watch::Watches;

/// A builder that configures and connects an [`EtcdBackend`]. Get the builder from
/// [`EtcdBackend::builder`].
///
/// The [URL](crate::guide#urls) has these parts:
///
/// | Part | Meaning |
/// |---|---|
/// | hosts | members of one cluster. The default port is 2379 |
/// | `/folder/` | the prefix of all keys, including both slashes. Default: none |
/// | `?folder=locks/` | a folder that does not begin with a slash |
/// | `etcds` | TLS, with fencelock's feature `tls` or `etcd-tls`. The server's certificate is always checked |
/// | `cacert` | the CAs as PEM, in place of those of the system |
/// | `cert`, `key` | the client's certificate and its private key |
#[derive(Clone)]
#[must_use = "it does nothing until `connect` or `connect_lazy` is called"]
pub struct EtcdBackendBuilder {
    url: String,
    credentials: Option<CredentialsSource>,
}

impl EtcdBackend {
    /// Returns a builder for the cluster at `url`: see [`connect`](Self::connect).
    ///
    /// ```
    /// # use lock_etcd::EtcdBackend;
    /// # async fn read_user_and_password() -> std::io::Result<(String, String)> {
    /// #     Ok(("app".to_owned(), "password".to_owned()))
    /// # }
    /// # #[fixtures::example(etcd)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = EtcdBackend::builder("etcd://localhost:2379/locks/")
    ///     .with_credentials(read_user_and_password)
    ///     .connect()
    ///     .await?;
    /// # fixtures::examples::take_a_lock_on(backend).await }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> EtcdBackendBuilder {
        EtcdBackendBuilder {
            url: url.as_ref().to_owned(),
            credentials: None,
        }
    }
}

impl EtcdBackendBuilder {
    /// Calls `ask` for the user and password at each login, to support password rotation. The
    /// returned values replace the credentials in the URL. If `ask` returns an empty user name, the
    /// user in the URL is used.
    ///
    /// The callback `ask` may take up to 30 seconds. An error that it returns becomes part of a
    /// [`Transient`] error, and must not contain a secret. If etcd rejects the returned
    /// credentials, the login fails with a transient error too, because the next call of `ask` may
    /// return valid credentials.
    ///
    /// [`Transient`]: lock_core::BackendErrorKind::Transient
    pub fn with_credentials<R, E>(mut self, ask: impl Fn() -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Result<(String, String), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.credentials = Some(CredentialsSource::new(ask));
        self
    }

    /// Connects to a member of the cluster.
    ///
    /// # Errors
    ///
    /// See [`EtcdBackend::connect`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future is safe. You only lose the connection that was being opened.
    pub async fn connect(self) -> Result<EtcdBackend, BackendError> {
        self.connect_boxed().await
    }

    /// Keeps the code for connecting out of the caller's crate.
    fn connect_boxed(self) -> Boxed<'static, Result<EtcdBackend, BackendError>> {
        boxed(async move {
            let backend = self.connect_lazy()?;
            backend.store.client.connect().await?;
            backend.store.client.connector().finish_survey().await;
            Ok(backend)
        })
    }

    /// Like [`connect`](Self::connect), but does not connect until the backend is first used.
    ///
    /// # Errors
    ///
    /// See [`EtcdBackend::connect_lazy`].
    pub fn connect_lazy(self) -> Result<EtcdBackend, BackendError> {
        let url = Url::parse(&self.url)?;
        let folder = Folder(url.folder.clone());
        let connector = Connector::new(url, self.credentials)?;
        let no_thread = || BackendError::transient("cannot start the library's background thread");
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        let client = Client::new(runtime.clone(), connector);
        let store = Arc::new(Store::new(client, folder));
        Ok(EtcdBackend {
            store: Arc::clone(&store),
            wakeups: Some(Arc::new(Watches { store, runtime })),
        })
    }
}

/// Omits the URL, which may contain a password.
impl fmt::Debug for EtcdBackendBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdBackendBuilder").finish_non_exhaustive()
    }
}
