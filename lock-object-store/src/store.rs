//! The `RecordStore`: runs each request on the right runtime.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::force::Finding;
use lock_core::backend::{BackendError, Capabilities, LockKey};
#[cfg(feature = "cloud")]
use lock_core::backend::{SharedRuntime, kit::Reconnecting};
use lock_record::{Draft, RecordStore, Stamp, Stored, WriteOutcome};
use object_store::UpdateVersion;

use crate::diagnosis;
use crate::folder::Folder;

/// The initial delay between a waiter's attempts. Each attempt costs money.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) enum Objects {
    /// A client of the application, which runs on the caller's runtime.
    Given(Arc<Folder>),
    /// The client of a URL, which runs on the library's thread.
    #[cfg(feature = "cloud")]
    Own(Reconnecting<crate::cloud::Bucket>, SharedRuntime),
}

impl Objects {
    async fn run<T: Send + 'static, R>(
        &self,
        request: impl FnOnce(Arc<Folder>) -> R,
    ) -> Result<T, BackendError>
    where
        R: Future<Output = Result<T, BackendError>> + Send + 'static,
    {
        match self {
            Self::Given(folder) => request(Arc::clone(folder)).await,
            #[cfg(feature = "cloud")]
            Self::Own(pool, runtime) => {
                lock_record::kit::send_over(pool, runtime, |open| request(Arc::clone(&**open)))
                    .await
            }
        }
    }
}

#[async_trait]
impl RecordStore for Objects {
    /// S3 and Azure compare the ETag, and GCS the generation.
    type Version = UpdateVersion;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<UpdateVersion>>, BackendError> {
        let read = self.run(|folder| {
            let path = folder.path_of(key);
            async move { folder.read(&path).await }
        });
        read.await
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&UpdateVersion>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<UpdateVersion>, BackendError> {
        let (expected, text) = (expected.cloned(), draft.text.to_owned());
        let write = self.run(|folder| {
            let path = folder.path_of(key);
            async move { folder.write(&path, expected, text).await }
        });
        write.await
    }

    /// Only the client of a URL counts the copies of a write.
    fn proves_rejections(&self) -> bool {
        !matches!(self, Self::Given(_))
    }

    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        self.run(|folder| async move { folder.now().await }).await
    }

    async fn list(&self, _: &str) -> Result<Vec<Stored<UpdateVersion>>, BackendError> {
        self.run(|folder| async move { folder.list().await }).await
    }

    async fn diagnose(&self, _: &LockKey) -> Vec<Finding> {
        let findings = self.run(|folder| {
            let tls = match self {
                Self::Given(_) => None,
                #[cfg(feature = "cloud")]
                Self::Own(pool, _) => Some(pool.connector().diagnose_tls()),
            };
            async move { diagnosis::of_folder(&folder, tls).await }
        });
        let not_connected = |error| vec![diagnosis::not_connected(&error)];
        findings.await.unwrap_or_else(not_connected)
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_survives_restart(true)
            .with_any_runtime(!matches!(self, Self::Given(_)))
            .with_pause(Some(PAUSE))
    }

    fn address(&self) -> Option<String> {
        match self {
            // Buckets on different servers can have the same name.
            Self::Given(_) => None,
            #[cfg(feature = "cloud")]
            Self::Own(pool, _) => Some(pool.connector().to_string()),
        }
    }
}

/// The `Debug` of an `ObjectStore` may print its credentials.
impl fmt::Debug for Objects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Given(folder) => write!(f, "Objects({})", folder.place),
            #[cfg(feature = "cloud")]
            Self::Own(pool, _) => write!(f, "Objects({})", pool.connector()),
        }
    }
}
