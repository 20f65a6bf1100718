//! The backend and its options.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::kit::{Boxed, boxed};
use lock_record::RecordBackend;
use object_store::ObjectStore;
use object_store::path::Path;

use crate::folder::Folder;
use crate::store::Objects;

/// A lock backend that stores locks as objects in one folder of an object store. See the
/// [guide](crate::guide).
///
/// ```
/// # use std::sync::Arc;
/// # use lock_object_store::{ObjectStoreBackend, lock_core::Locks};
/// # use lock_object_store::object_store::memory::InMemory;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let bucket = Arc::new(InMemory::new());
/// let backend = ObjectStoreBackend::open(bucket, "locks").await?;
/// let locks = Locks::new(backend);
/// let guard = locks.lock("report").acquire().await?;
/// # Ok(()) }
/// ```
///
/// # The bucket
///
/// Connecting tests the server with a few writes to *probe objects* (objects that belong to no
/// lock), and rejects a server that handles their preconditions incorrectly. Clients also write
/// probe objects to read the server's clock. The backend also works with a bucket policy that
/// requires conditional writes. The project's tests cover faulty servers and such policies only
/// with mocks.
///
/// On GCS, the client needs the permission `storage.objects.delete` to overwrite objects, although
/// it never deletes any. On S3, the client needs `s3:ListBucket`. Without it, S3 responds with
/// "access denied" for a missing object, and connecting fails.
///
/// GCS caches publicly readable objects, so the backend writes with `Cache-Control: no-store`.
/// It cannot recognize GCS behind a `PrefixStore`, so keep such a bucket private.
///
/// A lifecycle rule that deletes current objects must not delete them too early:
///
/// - To prevent a job from running twice, keep objects for longer than any duration that you pass
///   to `keep_for` or to the command's `--every` option. With `once_per`, keep them for longer than
///   two periods.
/// - To preserve the history of a job, keep objects for 30 days, or for 62 days if the job is
///   monthly.
///
/// If the object of a held lock is deleted, its holder notices the loss at its next renewal.
///
/// MinIO has a flaw, which `fencelock check` reports: a write that requires a specific version of
/// an object succeeds even if the object does not exist. So on MinIO, the client checks that the
/// object exists before each such write. A race remains: if the object is deleted between the check
/// and the write, a renewal recreates the deleted lock.
///
/// # Requests
///
/// An attempt takes up to four round trips, which must fit into the operation timeout. A waiter's
/// polling interval starts at 1 s, and grows to at most a sixth of the ttl during a long wait.
/// `fencelock list` reads each object, so it gets slower as more distinct lock names are used.
///
/// With the library's default renewals, one lock causes these requests:
///
/// | An hour of | With a ttl of 30 s | With a ttl of 5 min |
/// |---|---|---|
/// | holding | 370 writes | 38 writes |
/// | waiting | about 890 reads and 60 writes | about 150 reads and 40 writes |
///
/// `scripts/test -p lock-object-store an_hour -- --nocapture` prints these counts.
#[derive(Debug)]
pub struct ObjectStoreBackend(pub(crate) RecordBackend<Objects>);

lock_record::forward_backend!(ObjectStoreBackend);

impl ObjectStoreBackend {
    /// Creates a backend that keeps its locks in `folder` of an `ObjectStore` that the application
    /// provides. It first checks that the server honours write preconditions, with a few writes to
    /// test objects that belong to no lock. The backend never reconnects or reconfigures the store.
    ///
    /// Such a store may retry requests internally, so a rejected write does not prove that a lock
    /// was lost. Each release therefore reads the lock's object first. A backend that was created
    /// from a URL counts its retries, and saves that request.
    ///
    /// ```
    /// # extern crate lock_object_store as fencelock;
    /// use std::sync::Arc;
    ///
    /// use fencelock::ObjectStoreBackend;
    /// use fencelock::object_store::memory::InMemory;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = ObjectStoreBackend::open(Arc::new(InMemory::new()), "locks").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// | Kind | Cause |
    /// |---|---|
    /// | [`Unsupported`](lock_core::BackendErrorKind::Unsupported) | the store ignores write preconditions, or does not support them |
    /// | [`Permanent`](lock_core::BackendErrorKind::Permanent) | the server rejects the credentials, or the bucket is missing |
    /// | [`Transient`](lock_core::BackendErrorKind::Transient) | the server does not respond |
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a test object that belongs to no lock may or may not have been
    /// written.
    pub async fn open(
        store: Arc<dyn ObjectStore>,
        folder: impl Into<Path>,
    ) -> Result<Self, BackendError> {
        Self::open_boxed(store, folder.into()).await
    }

    /// Keeps the code for requests out of the caller's crate.
    fn open_boxed(
        store: Arc<dyn ObjectStore>,
        path: Path,
    ) -> Boxed<'static, Result<Self, BackendError>> {
        boxed(async move {
            let place = format!("{store}/{path}");
            let mut folder = Folder::new(store, path, place);
            folder.swaps_missing = folder.check().await?;
            let backend = RecordBackend::new(Objects::Given(Arc::new(folder)));
            backend.sample_clock().await?;
            Ok(Self(backend))
        })
    }

    /// Sets the *margin*: the tolerated clock skew between the store's servers. Default: 2 s.
    ///
    /// If the clocks of the servers differ by more than the margin, a lock can have two holders.
    ///
    /// An expired lock stays busy for up to the margin plus another 2 s. The extra 2 s allow for
    /// the store's timestamps, which count only whole seconds. Once a minute, an attempt also reads
    /// the store's clock, which normally costs at most two extra round trips.
    #[must_use]
    pub fn with_margin(self, margin: Duration) -> Self {
        Self(self.0.with_margin(margin))
    }

    /// Ignores the clocks of the store's servers: this client treats an entry as expired only after
    /// it has seen the entry go unrenewed for a whole ttl. So a caller that makes a single attempt
    /// and does not wait never gets the lock of a holder that died.
    ///
    /// If all clients use this option, clock skew between the servers cannot cause a second holder.
    ///
    /// Without the server's timestamps, a new process cannot tell how old an entry is. So it waits
    /// for the whole period of `keep_for` again, and `once_per` fails with `LockError::Invalid`.
    #[must_use]
    pub fn without_stamps(self) -> Self {
        Self(self.0.without_stamps())
    }

    /// Replaces the wall clock, for tests. `now` returns the time since 1970.
    #[doc(hidden)]
    #[must_use]
    pub fn with_wall_clock(self, now: fn() -> Duration) -> Self {
        Self(self.0.with_wall_clock(now))
    }
}
