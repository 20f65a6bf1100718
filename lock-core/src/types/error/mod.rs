//! Errors, sorted by what the caller can do about them. The error of the client library is the
//! `source`.

mod io;

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::types::holder::{HeldBy, Holder};
use crate::types::key::LockKey;

/// Why a lock was not taken, kept or released. After an error, do not start the work that the lock
/// protects.
///
/// No variant contains an owner, a password or a URL.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// An argument is invalid. Nothing was sent. Change the argument.
    #[error("invalid {what}: {advice}")]
    #[non_exhaustive]
    Invalid {
        /// The invalid argument: `"ttl"`, `"key"`, `"label"` ...
        what: String,
        /// How to correct it.
        advice: String,
    },
    /// The lock has a holder. One attempt was made.
    #[error("lock {key} is busy: {}", HeldBy(.holder, *.in_this_process))]
    #[non_exhaustive]
    Busy {
        /// The lock.
        key: LockKey,
        /// The holder.
        holder: Holder,
        /// Whether a guard of the same [`Locks`](crate::Locks), or of a clone, holds the lock. If
        /// that guard belongs to the caller, waiting longer does not help. Guards of shared locks
        /// do not count.
        in_this_process: bool,
    },
    /// The lock still had a holder when the time limit or the number of retries was reached.
    #[error(
        "lock {key} is still busy after {waited:.1?}: {}",
        HeldBy(.holder, *.in_this_process)
    )]
    #[non_exhaustive]
    TimedOut {
        /// The lock.
        key: LockKey,
        /// How long the caller waited.
        waited: Duration,
        /// The holder at the last attempt.
        holder: Holder,
        /// Whether a guard of the same [`Locks`](crate::Locks), or of a clone, holds the lock.
        /// Guards of shared locks do not count.
        in_this_process: bool,
    },
    /// The store failed, and the request had no effect.
    ///
    /// `acquire` retries on its own if `transient` is true. If it is false, the cause needs a
    /// change first, such as other credentials, and `acquire` returns at once. Renewals and
    /// background releases are retried in both cases.
    #[error("lock {key}: the store failed, and nothing was changed: {source}")]
    #[non_exhaustive]
    Backend {
        /// The lock.
        key: LockKey,
        /// The backend's error.
        source: BackendError,
        /// Whether the same request may succeed later without a change.
        transient: bool,
    },
    /// The request may have been applied, because there is no definite answer. If it left an entry
    /// behind, that entry is released in the background.
    #[error("lock {key}: unknown outcome, the store may or may not have done it: {source}")]
    #[non_exhaustive]
    Unknown {
        /// The lock.
        key: LockKey,
        /// The backend's error.
        source: BackendError,
    },
    /// The lock was granted with too little validity left, and was released.
    #[error(
        "lock {key} was granted too late, with {remaining:.1?} of validity left; \
         the store is slow for this ttl, so use a longer one"
    )]
    #[non_exhaustive]
    Late {
        /// The lock.
        key: LockKey,
        /// The validity that was left when the grant arrived.
        remaining: Duration,
    },
    /// The lock was held, and is lost.
    #[error("lock {key} is lost: {reason}")]
    #[non_exhaustive]
    Lost {
        /// The lock.
        key: LockKey,
        /// The cause of the loss.
        reason: LossReason,
    },
    /// The store has a value at the lock's key that is not a lock. It was not changed.
    #[error(
        "lock {key}: the store has {found} at this key, which is not a lock; \
         choose another name, or delete the value"
    )]
    #[non_exhaustive]
    Conflict {
        /// The lock.
        key: LockKey,
        /// What the store has there.
        found: String,
    },
    /// The store does not support this operation.
    #[error("lock {key}: this store does not support {what}")]
    #[non_exhaustive]
    Unsupported {
        /// The lock.
        key: LockKey,
        /// The operation.
        what: String,
    },
    /// The locks, or the backend's client, were shut down.
    #[error("lock {key}: the locks were shut down")]
    #[non_exhaustive]
    Closed {
        /// The lock.
        key: LockKey,
    },
    /// The call was made outside a tokio runtime with timers.
    #[error(
        "lock {key}: call this inside a tokio runtime that has its time driver enabled, \
         or use the blocking locks"
    )]
    #[non_exhaustive]
    NoRuntime {
        /// The lock.
        key: LockKey,
    },
    /// The random source of the operating system failed, so no owner can be created.
    #[error("the operating system's random source failed: {source}")]
    #[non_exhaustive]
    Entropy {
        /// The operating system's error.
        source: Arc<dyn Error + Send + Sync>,
    },
}

impl LockError {
    pub(crate) fn invalid(what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self::Invalid {
            what: what.into(),
            advice: advice.into(),
        }
    }

    /// The error for a lock that a store has found to be lost.
    #[must_use]
    pub fn lost(key: &LockKey, reason: LossReason) -> Self {
        let key = key.clone();
        Self::Lost { key, reason }
    }

    /// Converts a backend's error for a call about `key`.
    #[must_use]
    pub fn from_backend(key: &LockKey, error: BackendError) -> Self {
        let key = key.clone();
        match error.kind {
            BackendErrorKind::Transient => Self::Backend {
                key,
                source: error,
                transient: true,
            },
            BackendErrorKind::Permanent => Self::Backend {
                key,
                source: error,
                transient: false,
            },
            BackendErrorKind::Unknown => Self::Unknown { key, source: error },
            BackendErrorKind::Conflict => Self::Conflict {
                key,
                found: error.message,
            },
            BackendErrorKind::Unsupported => Self::Unsupported {
                key,
                what: error.message,
            },
            BackendErrorKind::Invalid => Self::Invalid {
                what: format!("request for {key}"),
                advice: error.message,
            },
            BackendErrorKind::Closed => Self::Closed { key },
        }
    }

    /// The lock that the error is about, if there is one.
    #[must_use]
    pub fn key(&self) -> Option<&LockKey> {
        match self {
            Self::Busy { key, .. }
            | Self::TimedOut { key, .. }
            | Self::Backend { key, .. }
            | Self::Unknown { key, .. }
            | Self::Late { key, .. }
            | Self::Lost { key, .. }
            | Self::Conflict { key, .. }
            | Self::Unsupported { key, .. }
            | Self::Closed { key }
            | Self::NoRuntime { key } => Some(key),
            Self::Invalid { .. } | Self::Entropy { .. } => None,
        }
    }

    /// The holder, if the lock has one.
    #[must_use]
    pub fn holder(&self) -> Option<&Holder> {
        match self {
            Self::Busy { holder, .. } | Self::TimedOut { holder, .. } => Some(holder),
            _ => None,
        }
    }

    /// Whether the lock has a holder: [`Busy`](Self::Busy) or [`TimedOut`](Self::TimedOut).
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.holder().is_some()
    }

    /// Whether the same call may succeed later, without a change to the program, the store or its
    /// configuration. `acquire` retries only errors for which this is true.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Busy { .. }
            | Self::TimedOut { .. }
            | Self::Unknown { .. }
            | Self::Late { .. } => true,
            Self::Backend { transient, .. } => *transient,
            _ => false,
        }
    }
}

/// Why a lock was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LossReason {
    /// The store has no entry for the lock any more: it expired, was evicted or deleted, or the
    /// store lost its data.
    Absent,
    /// The store's entry belongs to another owner.
    Taken,
    /// The deadline passed before the store confirmed a renewal, or there was no renewal.
    Unconfirmed,
    /// The time limit of [`hold_at_most`](crate::RenewalPolicy::hold_at_most) was reached.
    HeldTooLong,
    /// The holder did not call `checkpoint` in time, so the lock was not renewed.
    NoProgress,
    /// The locks were shut down.
    ShutDown,
    /// The guard was released, dropped, or made into a ticket.
    Released,
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Absent => "the store has no entry for it any more",
            Self::Taken => "the store's entry belongs to another owner",
            Self::Unconfirmed => "its deadline passed before the store confirmed a renewal",
            Self::HeldTooLong => "it was held for the maximum time (hold_at_most)",
            Self::NoProgress => "the holder did not call checkpoint in time, so it was not renewed",
            Self::ShutDown => "the locks were shut down",
            Self::Released => "its guard was released",
        })
    }
}

/// The error of a [`LockBackend`](crate::LockBackend).
///
/// The kind decides how lock-core reacts. The [`source`](Error::source) is the error of the client
/// library. Neither may contain a secret.
///
/// ```
/// use lock_core::{BackendError, BackendErrorKind};
///
/// let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
/// let error = BackendError::transient("cannot connect to 127.0.0.1:6379").with_source(refused);
/// assert_eq!(error.kind(), BackendErrorKind::Transient);
/// ```
#[derive(Debug, Clone)]
pub struct BackendError {
    kind: BackendErrorKind,
    message: String,
    source: Option<Arc<dyn Error + Send + Sync>>,
}

/// What a backend knows about a request that failed, and what lock-core does about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BackendErrorKind {
    /// Not applied, and may succeed later: connection refused, failover, a store that is loading.
    /// `acquire` retries.
    Transient,
    /// Not applied, and needs a change first: wrong credentials, missing permission. `acquire` does
    /// not retry. A held lock is renewed again until its deadline.
    Permanent,
    /// May have been applied: no answer, or a connection that broke after sending. `acquire`
    /// retries, and releases a grant that may exist.
    Unknown,
    /// Not applied: the value at the key is not a lock. The message describes it.
    Conflict,
    /// Not applied: the store does not support the operation. The message names it.
    Unsupported,
    /// Not applied: the store does not accept such a request. The message says how to correct it.
    Invalid,
    /// Not applied: the client was closed by the application.
    Closed,
}

impl BackendError {
    /// A [`Transient`](BackendErrorKind::Transient) error.
    #[must_use]
    pub fn transient(message: impl Into<String>) -> Self {
        Self::new(BackendErrorKind::Transient, message)
    }

    /// A [`Permanent`](BackendErrorKind::Permanent) error.
    #[must_use]
    pub fn permanent(message: impl Into<String>) -> Self {
        Self::new(BackendErrorKind::Permanent, message)
    }

    /// An [`Unknown`](BackendErrorKind::Unknown) error.
    #[must_use]
    pub fn unknown(message: impl Into<String>) -> Self {
        Self::new(BackendErrorKind::Unknown, message)
    }

    /// The error of a request that was not answered within `timeout`.
    pub(crate) fn no_answer(request: &str, timeout: Duration) -> Self {
        Self::unknown(format!("no answer to {request} within {timeout:?}"))
    }

    /// An error of `kind`. `message` is one line for people, without secrets.
    #[must_use]
    pub fn new(kind: BackendErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            source: None,
        }
    }

    /// Adds the error of the client library, which must not print secrets either.
    #[must_use]
    pub fn with_source(self, source: impl Error + Send + Sync + 'static) -> Self {
        self.with_shared_source(Arc::new(source))
    }

    /// Adds an error that is shared already, such as the cause of several failed requests.
    #[must_use]
    pub fn with_shared_source(mut self, source: Arc<dyn Error + Send + Sync>) -> Self {
        self.source = Some(source);
        self
    }

    /// The kind of the error.
    #[must_use]
    pub const fn kind(&self) -> BackendErrorKind {
        self.kind
    }

    /// Whether the request may have been applied.
    #[must_use]
    pub const fn may_have_been_applied(&self) -> bool {
        matches!(self.kind, BackendErrorKind::Unknown)
    }
}

impl fmt::Display for BackendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for BackendError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.source
            .as_deref()
            .map(|source| source as &(dyn Error + 'static))
    }
}
