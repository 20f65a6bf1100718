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

/// Locks in one folder of an object store. See the [guide](crate::guide).
///
/// ```
/// # use std::sync::Arc;
/// # use lock_object_store::{ObjectStoreBackend, lock_core::Locks};
/// # use lock_object_store::object_store::ObjectStore;
/// # async fn doc(bucket: Arc<dyn ObjectStore>) -> Result<(), Box<dyn std::error::Error>> {
/// let backend = ObjectStoreBackend::open(bucket, "locks").await?;
/// let locks = Locks::new(backend);
/// let guard = locks.lock("report").acquire().await?;
/// # Ok(()) }
/// ```
///
/// # The bucket
///
/// Connecting tests the server with five writes to *probe objects* (objects that belong to no
/// lock), and rejects a server that handles their preconditions incorrectly. Clients also write
/// probe objects to read the server's clock. A bucket policy that requires conditional writes
/// works. Such servers and policies are tested only with mocks.
///
/// No client deletes an object, but GCS needs `storage.objects.delete` to replace one. Without
/// `s3:ListBucket`, S3 responds with "access denied" for a missing object, so connecting fails.
///
/// A lifecycle rule for current objects must keep them for longer than the time of each `keep_for`
/// and `--every`, and for longer than two periods of each `once_per`. Otherwise a job runs again.
/// To preserve the history of a job, the rule must keep objects for 30 days, or for 62 days if the
/// job is monthly. If the object of a held lock is deleted, its holder notices the loss at its next
/// renewal.
///
/// MinIO accepts a conditional write to a missing object. So on MinIO the client reads before each
/// write, and `fencelock check` reports this flaw of the server. If the object is deleted between
/// the read and the write, a renewal brings the lock back.
///
/// # Requests
///
/// An attempt takes up to four round trips, which must fit into the operation timeout. A waiter
/// polls after 1 s at first, and after up to a sixth of the ttl in a long wait. `fencelock list`
/// reads each object, so it gets slower with each lock name.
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
    /// provides. Checks with five writes to probe objects that the server honours preconditions.
    /// The backend never reconnects or reconfigures the store.
    ///
    /// **Warning:** the store may retry requests, so a rejected release may have been applied. If a
    /// holder has lost its lock unnoticed, and others have written the object four times since,
    /// `run` logs a warning and does not return `Lost`. A backend that was created from a URL
    /// reports that loss, unless it had to retry the release.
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
    /// A probe object may or may not have been written.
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
    /// **Warning:** with a greater skew, a lock can have two holders.
    ///
    /// The client reads the server's clock once a minute, which adds up to two round trips to the
    /// attempt that triggers the read. Timestamps have whole seconds, so an expired lock stays busy
    /// for up to the margin plus 2 s.
    #[must_use]
    pub fn with_margin(self, margin: Duration) -> Self {
        Self(self.0.with_margin(margin))
    }

    /// Ignores the clocks of the store's servers: an entry expires only after this client has
    /// watched it for its whole ttl. A single attempt then never gets the lock of a holder that
    /// died.
    ///
    /// If all clients use this, clock skew between the servers cannot cause a second holder.
    ///
    /// **Warning:** Do not use this option for scheduled jobs. A new process must wait for the
    /// whole duration of a `keep_for`, even if that has already passed, and `once_per` fails with
    /// `LockError::Invalid` after six periods.
    #[must_use]
    pub fn without_stamps(self) -> Self {
        Self(self.0.without_stamps())
    }

    /// Does nothing, because an object store has no wake-ups. It exists for `fencelock::Connector`.
    #[doc(hidden)]
    #[must_use]
    pub const fn without_wakeups(self) -> Self {
        self
    }

    /// Replaces the wall clock, for tests. `now` returns the time since 1970.
    #[doc(hidden)]
    #[must_use]
    pub fn with_wall_clock(self, now: fn() -> Duration) -> Self {
        Self(self.0.with_wall_clock(now))
    }
}
