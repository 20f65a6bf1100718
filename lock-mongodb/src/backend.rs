//! The public types.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use lock_core::BackendError;
use lock_core::backend::kit::CredentialsSource;
use lock_record::RecordBackend;

use crate::connection::Server;
use crate::layout;
use crate::store::Store;
use crate::url::Url;

/// A lock backend on MongoDB: see the [`guide`](crate::guide).
///
/// ```
/// # use lock_mongodb::{MongodbBackend, lock_core::Locks};
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let backend = MongodbBackend::connect("mongodb://localhost/shop").await?;
/// backend.create_collection().await?;
/// let guard = Locks::new(backend).lock("report").acquire().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct MongodbBackend(RecordBackend<Store>);

lock_record::forward_backend!(MongodbBackend);

impl MongodbBackend {
    /// Connects to the deployment at [`url`](crate::guide#urls).
    ///
    /// # Errors
    ///
    /// If the URL is invalid, or the deployment refuses the login, has no primary, or does not
    /// answer within 15 s.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost but the connection.
    ///
    /// ```
    /// # use lock_mongodb::{MongodbBackend, lock_core::Locks};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = MongodbBackend::connect("mongodb://app:password@localhost/shop").await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(url: impl AsRef<str>) -> Result<Self, BackendError> {
        Self::builder(url).connect().await
    }

    /// Settings for the deployment at `url`.
    ///
    /// ```
    /// # use lock_mongodb::MongodbBackend;
    /// # async fn read_user_and_password() -> std::io::Result<(String, String)> {
    /// #     Ok(("app".to_owned(), std::fs::read_to_string("/run/secrets/password")?))
    /// # }
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = MongodbBackend::builder("mongodb://localhost/shop")
    ///     .with_credentials(read_user_and_password)
    ///     .connect()
    ///     .await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> MongodbBackendBuilder {
        MongodbBackendBuilder {
            url: url.as_ref().to_owned(),
            credentials: None,
            margin: None,
        }
    }

    /// Creates the collection if it is missing, and the TTL index that deletes old documents.
    ///
    /// # Errors
    ///
    /// If the collection is [unsafe for locks](crate::guide#setup), or the server refuses or does
    /// not answer.
    ///
    /// # Cancel safety
    ///
    /// The collection may or may not exist. You may call it again.
    pub async fn create_collection(&self) -> Result<(), BackendError> {
        layout::create(&self.0.store().server).await
    }

    /// Makes waiters poll, so that the backend opens no change stream.
    #[must_use]
    pub fn without_wakeups(mut self) -> Self {
        self.0.store_mut().wakeups = None;
        self
    }
}

/// Connects a [`MongodbBackend`]. `Debug` does not print the URL.
#[derive(Clone)]
#[must_use = "it does nothing until `connect` or `connect_lazy` is called"]
pub struct MongodbBackendBuilder {
    url: String,
    credentials: Option<CredentialsSource>,
    margin: Option<Duration>,
}

impl MongodbBackendBuilder {
    /// Asks for user and password at the start, and again after the server has refused a login or a
    /// permission. An empty user stands for the one of the URL. The function's error must not
    /// contain a secret.
    pub fn with_credentials<R, E>(mut self, ask: impl Fn() -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Result<(String, String), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.credentials = Some(CredentialsSource::new(ask));
        self
    }

    /// The greatest clock skew between the servers of the deployment. Default: 2 s.
    pub const fn with_margin(mut self, margin: Duration) -> Self {
        self.margin = Some(margin);
        self
    }

    /// Connects.
    ///
    /// # Errors
    ///
    /// Those of [`MongodbBackend::connect`].
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost but the connection.
    pub async fn connect(self) -> Result<MongodbBackend, BackendError> {
        let backend = self.connect_lazy()?;
        let connection = backend.0.store().server.connect().await?;
        backend.0.sample_clock().await?;
        // It saves the first lock two requests. That lock reports a failure, because the caller may
        // be about to create the collection.
        let _ = backend.0.store().check_once().await;
        Ok(if connection.target.is_replicated {
            backend
        } else {
            backend.without_wakeups()
        })
    }

    /// Returns a backend that connects at its first call.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn connect_lazy(self) -> Result<MongodbBackend, BackendError> {
        let server = Server::new(Url::parse(&self.url)?, self.credentials)?;
        let records = RecordBackend::new(Store::new(server));
        Ok(MongodbBackend(match self.margin {
            Some(margin) => records.with_margin(margin),
            None => records,
        }))
    }
}

impl fmt::Debug for MongodbBackendBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MongodbBackendBuilder")
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use lock_testkit::server::{MongodbReplicaSet, MongodbServer};

    use super::*;

    #[tokio::test]
    async fn the_collection_keeps_the_contract_of_a_record_store() {
        if !MongodbServer::is_here() {
            return;
        }
        let set = MongodbReplicaSet::start();
        let builder = MongodbBackend::builder(set.url()).with_margin(Duration::ZERO);
        let backend = builder.connect().await.unwrap();
        backend.create_collection().await.unwrap();
        backend.0.check_extended("").await.unwrap();
    }
}
