//! The trait that a store implements.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::Holder;
use lock_core::backend::force::Finding;
use lock_core::backend::{BackendError, BackendErrorKind, Capabilities, LockKey, Wakeups};

use crate::tally::BatchOutcome;

/// A store that keeps one record for each key, and replaces a record only if it is unchanged since
/// the writer read it (compare-and-swap). [`RecordBackend`](crate::RecordBackend) builds a complete
/// lock backend on it.
///
/// # Contract
///
/// - A read returns the newest version, never one from a cache.
/// - A write compares the version and replaces the record in one atomic step.
/// - The store timestamps each write with its own clock. The timestamp is no earlier than the
///   start of the call that made the write.
/// - The kind of an error ([`BackendErrorKind`]) says whether the write may have been applied, or
///   may still be applied later. So a write that fails after a retry has an unknown outcome,
///   because an earlier try may be applied. No error contains the text of a record, because the
///   text names the owners, and anyone who knows an owner can release its lock.
/// - The future of a method may be dropped at any point.
/// - A key never has the same version twice, not even after its record was deleted or the server
///   has restarted. Otherwise an old write could replace the entry of a new holder.
///
/// The rule on timestamps applies only to a store with a [clock](Self::now). `backend_tests!` of
/// `lock-testkit` tests all these rules, and
/// [`RecordBackend::check_contract`](crate::RecordBackend::check_contract) tests the first three. A
/// key has up to [`MAX_KEY_BYTES`](lock_core::backend::MAX_KEY_BYTES) bytes.
#[async_trait]
pub trait RecordStore: Debug + Send + Sync + 'static {
    /// What the store compares, such as an ETag or a revision. It may be a hash of the text,
    /// because no two writes have the same text.
    type Version: Send + Sync + 'static;

    /// Returns the record of `key`, or `None` if there is none.
    async fn read(&self, key: &LockKey) -> Result<Option<Stored<Self::Version>>, BackendError>;

    /// Writes the record of `key` if it has the version `expected`. If `expected` is `None`, the
    /// record must not exist yet.
    ///
    /// If the condition fails, return [`Rejected`](WriteOutcome::Rejected) only if the client has
    /// sent the write once, and [`InDoubt`](WriteOutcome::InDoubt) if it may have retried it.
    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&Self::Version>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<Self::Version>, BackendError>;

    /// Whether [`write`](Self::write) returns [`Rejected`](WriteOutcome::Rejected) for a failed
    /// condition, unless it knows that it has retried the request. `true` saves a read in each
    /// release.
    ///
    /// The default is `false`, which is safe for any client. A release then reads the record before
    /// it writes, because [`InDoubt`](WriteOutcome::InDoubt) does not tell a holder whether it has
    /// lost its lock, or an earlier copy of its write has released it.
    fn proves_rejections(&self) -> bool {
        false
    }

    /// Replaces `write` in a store whose server only counts the applied writes of a batch.
    #[doc(hidden)]
    async fn __write_batched(
        &self,
        key: &LockKey,
        expected: Option<&Self::Version>,
        draft: Draft<'_>,
    ) -> Result<BatchOutcome<Self::Version>, BackendError> {
        Ok(self.write(key, expected, draft).await?.into())
    }

    /// Returns a timestamp that the store generates during this call, by the clock of
    /// [`Stored::written`].
    ///
    /// The default is `None`, for a store without a clock. A client then has to watch an entry for
    /// its whole ttl, so a single attempt never gets the lock of a holder that died.
    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        Ok(None)
    }

    /// Returns the records with a key that starts with `prefix`, for operators. Extra records are
    /// harmless, and those that have [expired](Draft::lasts) may be left out. The default is an
    /// [`Unsupported`](BackendErrorKind::Unsupported) error.
    async fn list(&self, prefix: &str) -> Result<Vec<Stored<Self::Version>>, BackendError> {
        let _ = prefix;
        let what = "listing locks";
        Err(BackendError::new(BackendErrorKind::Unsupported, what))
    }

    /// See [`ForceRelease::diagnose`](lock_core::ForceRelease::diagnose). The default reads `key`.
    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        vec![match self.read(key).await {
            Ok(_) => Finding::passed("connection", "the store responds"),
            Err(error) => Finding::not_connected(&error),
        }]
    }

    /// Returns the store's source of wake-ups, which must wake the subscribers of a key after each
    /// write of its record. The default is `None`, and waiters then poll.
    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }

    /// For a store with a queue of its own: whether the lock was reserved for a waiter when the
    /// store returned `version`. An attempt is then granted only if it has a
    /// [`place`](lock_core::AcquireRequest::place). The default is `false`.
    ///
    /// If `version` came from a write and not from a read, `true` does not make the next attempt
    /// busy. It only makes that attempt read the record again.
    fn is_reserved(&self, version: &Self::Version) -> bool {
        let _ = version;
        false
    }

    /// The capabilities that depend on the store: `survives_restart`, `any_runtime`, `one_machine`,
    /// `pause` and `merged_renewals`. `RecordBackend` decides all other capabilities. The default
    /// implementation declares no capability.
    ///
    /// With `merged_renewals`, the backend starts all writes of a call concurrently, and the store
    /// must send them together. Without it, at most 32 renewals are in flight at a time.
    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
    }

    /// See [`LockBackend::address`](lock_core::LockBackend::address).
    fn address(&self) -> Option<String> {
        None
    }
}

/// The result of [`RecordStore::write`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteOutcome<V> {
    /// The store has written the record, which has this version.
    Applied(V),
    /// The store has rejected the write. No copy of it was applied, and none will be.
    ///
    /// If a copy was applied after all, a holder can report the loss of a lock that it has
    /// released, and a forced release can remove the next holder too.
    Rejected,
    /// The store has rejected a request, but may have applied the write: the client has retried it,
    /// or it belongs to a batch that was partly applied.
    InDoubt,
}

impl<V> WriteOutcome<V> {
    /// The new version if the write is known to have been applied.
    pub fn into_version(self) -> Option<V> {
        match self {
            Self::Applied(version) => Some(version),
            Self::Rejected | Self::InDoubt => None,
        }
    }
}

/// A timestamp from the store's clock. It is rounded down, so the exact time lies between
/// `since_epoch` and `since_epoch + resolution`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The time since 1970, rounded down.
    pub since_epoch: Duration,
    /// The length of one tick of the store's clock, such as one second.
    pub resolution: Duration,
}

impl Stamp {
    pub(crate) const fn rounded_up(self) -> Duration {
        self.since_epoch.saturating_add(self.resolution)
    }
}

/// One version of a record. `Debug` does not print the text.
#[derive(Clone)]
#[non_exhaustive]
pub struct Stored<V> {
    /// The text of the last [`Draft`] that was written to this record. `None` if another library
    /// has created the record.
    pub text: Option<String>,
    /// The version of the record, which the next write passes as its expected version.
    pub version: V,
    /// When the store wrote this version.
    pub written: Option<Stamp>,
    /// The change that another lock library has made to this record since fencelock last wrote it,
    /// or `None` if there is no such change.
    pub foreign: Option<ForeignWrite>,
}

impl<V> Stored<V> {
    /// Creates a `Stored` with `foreign` set to `None`, which means that no other lock library has
    /// changed the record.
    pub const fn new(text: Option<String>, version: V, written: Option<Stamp>) -> Self {
        Self {
            text,
            version,
            written,
            foreign: None,
        }
    }

    /// Sets the change that another lock library has made to the record since fencelock last wrote
    /// it. `None` means that there is no such change.
    #[must_use]
    pub fn with_foreign(mut self, foreign: Option<ForeignWrite>) -> Self {
        self.foreign = foreign;
        self
    }
}

impl<V> Debug for Stored<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut stored = f.debug_struct("Stored");
        stored.field("written", &self.written);
        stored.finish_non_exhaustive()
    }
}

/// A change that another lock library has made to a record, on a store where several libraries
/// share one record format. After such a change, the lock's earlier entries no longer count, and
/// the holder that the other library wrote is the only holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignWrite {
    /// The holder's name, as the other lock library wrote it. This library reports the name as the
    /// holder's label. `None` if the other library has released the lock.
    pub holder: Option<String>,
    /// How long the holder has the lock, counted from this write.
    pub ttl: Duration,
    /// An identifier of this write. It must change each time the other library renews the lock.
    pub id: String,
}

/// A record to write. `Debug` does not print the text.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Draft<'a> {
    /// One line of JSON, which the store must keep unchanged. Each holder adds about 160 bytes plus
    /// its label.
    pub text: &'a str,
    /// The holder whose entry expires last. A store may save it next to `text`, so that people or
    /// other lock libraries can see who holds the lock.
    pub holder: Option<&'a Holder>,
}

impl<'a> Draft<'a> {
    /// Creates a record to write. `text` is its content as JSON. `holder` is the holder whose entry
    /// expires last, which a store may save to show who has the lock.
    #[must_use]
    pub const fn new(text: &'a str, holder: Option<&'a Holder>) -> Self {
        Self { text, holder }
    }

    /// The time from this write until the last entry in the record expires. A store may delete the
    /// record once this time plus one day has passed without another write.
    ///
    /// A store must not delete records at a fixed age, because `keep_for` can keep a lock for a
    /// long time without another write.
    #[must_use]
    pub fn lasts(&self) -> Duration {
        self.holder.and_then(|it| it.remaining).unwrap_or_default()
    }
}

impl Debug for Draft<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut draft = f.debug_struct("Draft");
        draft.field("holder", &self.holder).finish_non_exhaustive()
    }
}
