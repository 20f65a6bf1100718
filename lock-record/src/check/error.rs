//! The rules that a store can break, and the usual cause of each.

use lock_core::backend::BackendError;

/// A violation of the `RecordStore` contract. Returned by
/// [`RecordBackend::check`](crate::RecordBackend::check).
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// A request failed, so the check could not finish.
    #[error(transparent)]
    Store(#[from] BackendError),
    /// A write with the right version is rejected, or a read does not return it.
    #[error(
        "the store rejects or loses a write that has the current version, or its reads are stale"
    )]
    LosesWrite,
    /// A write without a version replaces a record.
    #[error("the store accepts a write without a version for a record that exists already")]
    CreatesTwice,
    /// A write with an old version replaces a record.
    #[error("the store accepts a write with an old version")]
    IgnoresVersion,
    /// A write with a version creates a record. A renewal could then undo a deletion.
    #[error("the store accepts a write with a version for a record that does not exist")]
    SwapsMissing,
    /// Several concurrent writes with the same version are accepted.
    #[error(
        "the store accepts several simultaneous writes that expect the same version of a record, \
         but must accept only one"
    )]
    NotAtomic,
    /// The store has a clock, but a write has no timestamp, or its timestamp is not from the time
    /// of the write.
    #[error("the timestamp of a write is not the store's time during that write")]
    WrongStamp,
    /// The store's clock runs faster than that of this machine, or is coarser than its declared
    /// resolution.
    #[error("the store's clock runs too fast, or its resolution is coarser than declared")]
    FastClock,
    /// Several concurrent writes create the same record.
    #[error(
        "the store accepts several simultaneous writes that each create the same record, but must \
         accept only one"
    )]
    CreatesNotAtomically,
    /// Two different keys map to the same record.
    #[error("the store mixes up keys that differ in {0}: compare whole keys, as bytes")]
    MixesKeys(&'static str),
    /// A record with about 100 holders is truncated or changed by the store.
    #[error("the store truncates or changes a record of 16,000 bytes")]
    CutsRecords,
    /// A record is gone seconds after its write. It must stay for a day after its entries expire.
    #[error(
        "the store deletes a record within seconds, but must keep it for a day after its lock has \
         expired"
    )]
    ExpiresRecords,
    /// A timestamp is earlier than the call that produced it, by more than its resolution.
    #[error("a timestamp is too early: the store's clock lags by more than its resolution")]
    LaggingClock,
}

impl CheckError {
    /// The mistake in a [`RecordStore`](crate::RecordStore) that usually causes this error.
    #[must_use]
    pub const fn usual_cause(&self) -> &'static str {
        match self {
            Self::Store(_) => {
                "a rejected write is returned as an error in place of `Ok(None)`, or the store does \
                 not accept a long or unusual key. Use `hashed_name` for keys"
            }
            Self::LosesWrite => {
                "`read` uses a cache or a replica, the version that `read` returns is not the one \
                 that `write` compares, or `write` deletes the record of a free lock. Never delete \
                 a record"
            }
            Self::CreatesTwice => {
                "`write` without a version overwrites an existing record. It needs \"create if \
                 absent\", not an upsert"
            }
            Self::IgnoresVersion => {
                "`write` is unconditional, or its condition uses the record's current version \
                 instead of the argument `expected`"
            }
            Self::SwapsMissing => {
                "`write` with a version is an upsert. It must not create a record"
            }
            Self::NotAtomic | Self::CreatesNotAtomically => {
                "the client compares the version and then writes in a separate request. The server \
                 must do both in one step"
            }
            Self::WrongStamp => {
                "the timestamp is missing, cached, set only at creation, or from the client's clock. \
                 The server's clock must be read during each `write`"
            }
            Self::FastClock | Self::LaggingClock => {
                "the time is cached, or `Stamp::resolution` is too small: it must cover both the \
                 tick size of the server's clock and how far that clock can lag"
            }
            Self::MixesKeys(_) => {
                "names are truncated, normalized, or compared without case. Use `hashed_name`"
            }
            Self::CutsRecords => {
                "a column or a buffer is too small, or a reply is read only in part"
            }
            Self::ExpiresRecords => {
                "`write` gives the record the lock's ttl as an expiry. Give it no expiry"
            }
        }
    }
}
