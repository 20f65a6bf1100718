//! Connecting to a URL.

use lock_core::backend::kit::{Boxed, Reconnecting, boxed};
use lock_core::backend::{BackendError, SharedRuntime};
use lock_record::RecordBackend;
use lock_record::kit::Url;

use crate::backend::ObjectStoreBackend;
use crate::cloud::{Bucket, Variables};
use crate::store::Objects;

/// The settings of an [`ObjectStoreBackend`] that creates its own client for S3, GCS or Azure.
///
/// A URL has no credentials, and `Connector::with_credentials` has no effect. The credentials come
/// from environment variables:
///
/// | Cloud | Variables | Without them |
/// |---|---|---|
/// | S3 | `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_SESSION_TOKEN`, `AWS_REGION`, `AWS_ENDPOINT_URL`, `AWS_CA_BUNDLE` | the role of the pod, the task or the machine |
/// | GCS | `GOOGLE_APPLICATION_CREDENTIALS` | the login of `gcloud`, or the machine's account |
/// | Azure | `AZURE_STORAGE_ACCOUNT` with `AZURE_STORAGE_KEY` or `AZURE_STORAGE_SAS_TOKEN`, or `AZURE_STORAGE_CONNECTION_STRING` | a workload identity or a managed identity |
///
/// This store is built on the crate `object_store`, and that crate's other environment variables
/// for credentials and encryption work too. The crate's variables that configure the HTTP client
/// have no effect, so certificates are always checked. For a keyless login to GCS
/// (`external_account`), set `GOOGLE_BEARER_TOKEN`.
///
/// With S3 Object Lock, set `AWS_CHECKSUM_ALGORITHM=sha256`. If a bucket policy demands encryption,
/// set `AWS_SERVER_SIDE_ENCRYPTION` to `AES256` or `aws:kms`.
///
/// An option in the URL overrides its variable. Connecting fails if a variable clearly selects
/// another account, bucket or endpoint than the URL, such as a connection string for another
/// account.
///
/// **Warning:** The client cannot tell where a custom domain or a proxy leads. Give all processes
/// the same endpoint and `AWS_VIRTUAL_HOSTED_STYLE_REQUEST`, or a lock can have two holders.
///
/// The files in `~/.aws` are not read, so connecting fails if `AWS_PROFILE` is set without
/// `AWS_ACCESS_KEY_ID`. To use a profile, run
/// `eval "$(aws configure export-credentials --format env)"`. A running process does not read the
/// variables again, so credentials from SSO must stay valid for as long as it uses locks.
#[derive(Debug, Clone)]
#[must_use = "call connect"]
pub struct ObjectStoreBackendBuilder {
    url: Result<Url, BackendError>,
    variables: Option<Variables>,
}

impl ObjectStoreBackend {
    /// Returns a builder for a URL: `s3://bucket/folder`, `gs://bucket/folder` or
    /// `az://container/folder`. The [guide](crate::guide#urls) lists the options of these URLs, and
    /// [`ObjectStoreBackendBuilder`] lists the environment variables.
    ///
    /// ```no_run
    /// # use lock_object_store::{ObjectStoreBackend, lock_core::Locks};
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = ObjectStoreBackend::builder("s3://shop/locks").connect().await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> ObjectStoreBackendBuilder {
        ObjectStoreBackendBuilder {
            url: Url::parse(url.as_ref().trim(), &["endpoint", "region", "account"]),
            variables: None,
        }
    }
}

impl ObjectStoreBackendBuilder {
    /// Reads these variables, such as `AWS_ACCESS_KEY_ID`, instead of the process's environment.
    pub fn with_variables(
        mut self,
        variables: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        self.variables = Some(Variables::new(variables));
        self
    }

    /// Gets the credentials, and checks that the server honours write preconditions.
    ///
    /// # Errors
    ///
    /// [`Invalid`](lock_core::BackendErrorKind::Invalid) if the URL or an environment variable is
    /// invalid. The other errors are the same as for [`ObjectStoreBackend::open`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the check of the server still runs to completion. It writes only
    /// test objects that belong to no lock.
    pub async fn connect(self) -> Result<ObjectStoreBackend, BackendError> {
        self.connect_boxed().await
    }

    /// Keeps the code for connecting out of the caller's crate.
    fn connect_boxed(self) -> Boxed<'static, Result<ObjectStoreBackend, BackendError>> {
        boxed(async move {
            let backend = self.connect_lazy()?;
            backend.0.sample_clock().await?;
            Ok(backend)
        })
    }

    /// Returns a backend without contacting the server. Before its first request, the backend
    /// checks that the server honours write preconditions.
    ///
    /// # Errors
    ///
    /// [`Invalid`](lock_core::BackendErrorKind::Invalid) if the URL is invalid, and
    /// [`Transient`](lock_core::BackendErrorKind::Transient) if a thread cannot be spawned.
    pub fn connect_lazy(self) -> Result<ObjectStoreBackend, BackendError> {
        let url = self.url?;
        let bucket = Bucket::new(&url, self.variables.unwrap_or_else(Variables::of_process))?;
        let no_thread = || BackendError::transient("cannot start the library's background thread");
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        let objects = Objects::Own(Reconnecting::on(runtime.clone(), bucket), runtime);
        let backend = ObjectStoreBackend(RecordBackend::new(objects));
        Ok(match url.margin {
            Some(margin) => backend.with_margin(margin),
            None => backend,
        })
    }
}
