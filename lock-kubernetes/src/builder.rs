//! `kubernetes://` URLs.

use std::sync::Arc;

use lock_core::backend::BackendError;
use lock_core::backend::kit::{Boxed, boxed, misplaced_password};
use lock_record::RecordBackend;
use lock_record::kit::{Url, invalid_url};

use crate::backend::{KubernetesBackend, checked_namespace};
use crate::client::{Cluster, OwnClient};
use crate::store::Leases;

/// The settings of a [`KubernetesBackend`] that creates its own Kubernetes client.
///
/// The credentials come from the kubeconfig file or the service account, so
/// `Connector::with_credentials` has no effect. A kubeconfig file with `insecure-skip-tls-verify`
/// is rejected. A missing file in the list `KUBECONFIG` is skipped, unless the backend has already
/// used it.
///
/// This builder needs fencelock's feature `kubernetes-client`, which depends on kube 5 and selects
/// the `latest` Kubernetes version of k8s-openapi 0.29. If your application selects another
/// Kubernetes version in k8s-openapi, enable fencelock's feature `kubernetes` instead, and call
/// [`KubernetesBackend::new`].
#[derive(Debug, Clone)]
#[must_use = "call connect"]
pub struct KubernetesBackendBuilder {
    url: Result<Url, BackendError>,
}

impl KubernetesBackend {
    /// Returns a builder for a URL:
    /// `kubernetes://[namespace][?context=..&kubeconfig=..&margin=..]`.
    ///
    /// ```
    /// # use lock_kubernetes::{KubernetesBackend, lock_core::Locks};
    /// # #[fixtures::example(kubernetes)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = KubernetesBackend::builder("kubernetes://shop").connect().await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> KubernetesBackendBuilder {
        let url = Url::parse(url.as_ref().trim(), &["context", "kubeconfig"]);
        KubernetesBackendBuilder { url }
    }
}

impl KubernetesBackendBuilder {
    /// Reads the kubeconfig file or the pod's service account, and checks that the namespace
    /// exists. It warns if no Lease may be created there.
    ///
    /// # Errors
    ///
    /// | Kind | Cause |
    /// |---|---|
    /// | [`Invalid`](lock_core::BackendErrorKind::Invalid) | the URL is invalid |
    /// | [`Permanent`](lock_core::BackendErrorKind::Permanent) | there is no usable configuration, the server is not trusted or rejects the credentials, or the namespace is missing |
    /// | [`Transient`](lock_core::BackendErrorKind::Transient) | the server does not respond |
    ///
    /// # Cancel safety
    ///
    /// Dropping the future is safe, because connecting changes nothing in the cluster.
    pub async fn connect(self) -> Result<KubernetesBackend, BackendError> {
        self.connect_boxed().await
    }

    /// Keeps the code for connecting out of the caller's crate.
    fn connect_boxed(self) -> Boxed<'static, Result<KubernetesBackend, BackendError>> {
        boxed(async move {
            let backend = self.connect_lazy()?;
            backend.0.sample_clock().await?;
            Ok(backend)
        })
    }

    /// Returns a backend that reads its configuration at its first call.
    ///
    /// # Errors
    ///
    /// [`Invalid`](lock_core::BackendErrorKind::Invalid) if the URL is invalid, and
    /// [`Transient`](lock_core::BackendErrorKind::Transient) if a thread cannot be spawned.
    pub fn connect_lazy(self) -> Result<KubernetesBackend, BackendError> {
        let url = self.url?;
        if url.scheme != "kubernetes" || !url.path.is_empty() {
            return Err(invalid_url("write kubernetes:// or kubernetes://NAMESPACE"));
        }
        // Errors include the file name, and a URL may contain a password.
        if url
            .option("kubeconfig")
            .is_some_and(|it| it.contains("://"))
        {
            return Err(invalid_url("kubeconfig must be the path of a file"));
        }
        let options = [url.option("context"), url.option("kubeconfig")];
        if options.into_iter().flatten().any(misplaced_password::is_in) {
            return Err(invalid_url("it has a password, and this store takes none"));
        }
        let namespace = Some(url.name.clone()).filter(|name| !name.is_empty());
        let cluster = Cluster {
            namespace: namespace.map(checked_namespace).transpose()?,
            context: url.option("context").map(str::to_owned),
            kubeconfig: url.option("kubeconfig").map(str::to_owned),
            seen_files: Arc::default(),
        };
        let address = Some(cluster.to_string());
        let leases = Leases::new(Arc::new(OwnClient::new(cluster)?), address);
        let backend = KubernetesBackend(RecordBackend::new(leases));
        Ok(match url.margin {
            Some(margin) => backend.with_margin(margin),
            None => backend,
        })
    }
}
