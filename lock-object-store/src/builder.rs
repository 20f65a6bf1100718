//! Connecting to a URL.

use lock_core::BackendError;
use lock_core::backend::SharedRuntime;
use lock_core::backend::kit::Reconnecting;
use lock_record::RecordBackend;
use lock_record::kit::Url;

use crate::backend::ObjectStoreBackend;
use crate::cloud::{Bucket, Variables};
use crate::store::Objects;

/// The settings of an [`ObjectStoreBackend`] with a client of its own.
#[derive(Debug, Clone)]
#[must_use = "call connect"]
pub struct ObjectStoreBackendBuilder {
    url: Result<Url, BackendError>,
    variables: Option<Variables>,
}

impl ObjectStoreBackend {
    /// Settings for a URL: `s3://bucket/folder`, `gs://bucket/folder` or `az://container/folder`.
    /// The [guide](crate::guide) has their options and variables.
    ///
    /// ```
    /// # use lock_object_store::{ObjectStoreBackend, lock_core::Locks};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = ObjectStoreBackend::builder("s3://shop/locks").connect().await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> ObjectStoreBackendBuilder {
        ObjectStoreBackendBuilder {
            url: Url::parse(url.as_ref(), &["endpoint", "region", "account"]),
            variables: None,
        }
    }
}

impl ObjectStoreBackendBuilder {
    /// Reads these variables, such as `AWS_ACCESS_KEY_ID`, and not those of the process.
    pub fn with_variables(
        mut self,
        variables: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        self.variables = Some(Variables::new(variables));
        self
    }

    /// For `fencelock::Connector`, which gives a password to all stores. The clouds take none.
    #[doc(hidden)]
    pub fn with_credentials(self, _ask: impl Sized) -> Self {
        self
    }

    /// Gets the credentials, and checks that the server honours the conditions of writes.
    ///
    /// # Errors
    ///
    /// [`Invalid`](lock_core::BackendErrorKind::Invalid) if the URL or a variable is invalid, and
    /// otherwise as [`ObjectStoreBackend::open`].
    ///
    /// # Cancel safety
    ///
    /// The check goes on to its end. It writes only probe objects.
    pub async fn connect(self) -> Result<ObjectStoreBackend, BackendError> {
        let backend = self.connect_lazy()?;
        backend.0.sample_clock().await?;
        Ok(backend)
    }

    /// Returns a backend that checks the server before its first request.
    ///
    /// # Errors
    ///
    /// [`Invalid`](lock_core::BackendErrorKind::Invalid) if the URL is invalid, and
    /// [`Transient`](lock_core::BackendErrorKind::Transient) if the system has no thread left.
    pub fn connect_lazy(self) -> Result<ObjectStoreBackend, BackendError> {
        let url = self.url?;
        let bucket = Bucket::new(&url, self.variables.unwrap_or_else(Variables::of_process))?;
        let no_thread = || BackendError::transient("the system has no thread left");
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        let objects = Objects::Own(Reconnecting::on(runtime.clone(), bucket), runtime);
        let backend = ObjectStoreBackend(RecordBackend::new(objects));
        Ok(match url.margin {
            Some(margin) => backend.with_margin(margin),
            None => backend,
        })
    }
}
