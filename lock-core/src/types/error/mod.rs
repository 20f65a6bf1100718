//! Errors, sorted by what the caller can do about them.

mod backend;
mod io;
mod text;

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use self::backend::{BackendError, BackendErrorCause, BackendErrorKind};
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// Why a lock was not acquired, kept or released. After an error, do not start the work that the
/// lock protects.
///
/// No variant contains an owner, a password or a URL. The text includes the cause, and
/// [`Error::source`] does not repeat it. To inspect the cause, match the field `source`:
/// [`BackendError::client_error`] is the error of the client library.
///
/// Tests of your own error handling can build errors:
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{BackendError, Holder, LockError, LockKey, LossReason};
///
/// let key = LockKey::new("order:7")?;
/// assert!(LockError::busy(&key, Holder::new()).is_busy());
/// assert!(LockError::lost(&key, LossReason::Taken).is_lost());
/// assert!(LockError::from_backend(&key, BackendError::transient("down")).is_retryable());
/// # Ok::<(), LockError>(())
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum LockError {
    /// An argument is invalid. Nothing was sent. Change the argument.
    #[non_exhaustive]
    Invalid {
        /// The invalid argument: `"ttl"`, `"key"`, `"label"` ...
        what: String,
        /// How to correct it.
        advice: String,
    },
    /// The lock has a holder. One attempt was made.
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
    /// `acquire` retries on its own if `transient` is true. If it is false, the cause must be fixed
    /// first, for example with different credentials. `acquire` then returns immediately, unless
    /// the store has accepted this client before: in that case it retries for up to two minutes.
    /// Renewals and background releases are always retried.
    #[non_exhaustive]
    Backend {
        /// The lock.
        key: LockKey,
        /// The backend's error.
        source: BackendError,
        /// Whether the same request may succeed later without a change.
        transient: bool,
    },
    /// The request may have been applied, because there was no definite response. If it left an
    /// entry behind, that entry is released in the background.
    #[non_exhaustive]
    Unknown {
        /// The lock.
        key: LockKey,
        /// The backend's error.
        source: BackendError,
    },
    /// A call that is not about one lock failed, such as `connect`. The operator `?` creates this
    /// error from a [`BackendError`]. The calls of a lock never return it.
    #[non_exhaustive]
    Store {
        /// The backend's error. Its [`kind`](BackendError::kind) says what went wrong.
        source: BackendError,
    },
    /// The lock was granted with too little validity left, and was released.
    #[non_exhaustive]
    Late {
        /// The lock.
        key: LockKey,
        /// The validity that was left when the grant arrived.
        remaining: Duration,
    },
    /// The lock was held, and is lost.
    #[non_exhaustive]
    Lost {
        /// The lock.
        key: LockKey,
        /// The cause of the loss.
        reason: LossReason,
    },
    /// The store has a value at the lock's key that is not a lock. It was not changed.
    #[non_exhaustive]
    Conflict {
        /// The lock.
        key: LockKey,
        /// What the store has there.
        found: String,
    },
    /// The store does not support this operation.
    #[non_exhaustive]
    Unsupported {
        /// The lock.
        key: LockKey,
        /// The operation.
        what: String,
    },
    /// The locks, or the backend's client, were shut down. A [stop](crate::Locks::stop) also
    /// returns this for work that it does not start.
    #[non_exhaustive]
    Closed {
        /// The lock.
        key: LockKey,
    },
    /// The call was made outside a tokio runtime with timers.
    #[non_exhaustive]
    NoRuntime {
        /// The lock.
        key: LockKey,
    },
    /// The random source of the operating system failed, so no owner can be created.
    #[non_exhaustive]
    Entropy {
        /// The operating system's error.
        source: Arc<dyn Error + Send + Sync>,
    },
    /// A scheduled job has reached the limit of `with_max_starts`, and its period is not done. The
    /// job can start again in the next period, or with a higher limit.
    #[non_exhaustive]
    TooManyStarts {
        /// The job's lock.
        key: LockKey,
        /// The period, such as `day 2027-03-28`.
        period: String,
        /// The limit of this call.
        limit: u32,
    },
    /// A scheduled job is being stopped. Its body gets this error from `PeriodGuard::stopped` and
    /// `PeriodGuard::check_stop`.
    #[non_exhaustive]
    Stopped {
        /// The job's lock.
        key: LockKey,
    },
}

impl LockError {
    /// An [`Invalid`](Self::Invalid) error.
    #[must_use]
    pub fn invalid(what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self::Invalid {
            what: what.into(),
            advice: advice.into(),
        }
    }

    /// A [`Busy`](Self::Busy) error, with a holder in another process.
    #[must_use]
    pub fn busy(key: &LockKey, holder: Holder) -> Self {
        Self::Busy {
            key: key.clone(),
            holder,
            in_this_process: false,
        }
    }

    /// A [`TimedOut`](Self::TimedOut) error, with a holder in another process.
    #[must_use]
    pub fn timed_out(key: &LockKey, waited: Duration, holder: Holder) -> Self {
        Self::TimedOut {
            key: key.clone(),
            waited,
            holder,
            in_this_process: false,
        }
    }

    /// A [`Late`](Self::Late) error.
    #[must_use]
    pub fn late(key: &LockKey, remaining: Duration) -> Self {
        let key = key.clone();
        Self::Late { key, remaining }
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
        match error.kind() {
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
                found: error.to_string(),
            },
            BackendErrorKind::Unsupported => Self::Unsupported {
                key,
                what: error.to_string(),
            },
            BackendErrorKind::Invalid => Self::Invalid {
                what: format!("request for {key}"),
                advice: error.to_string(),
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
            | Self::TooManyStarts { key, .. }
            | Self::Stopped { key }
            | Self::Closed { key }
            | Self::NoRuntime { key } => Some(key),
            Self::Invalid { .. } | Self::Store { .. } | Self::Entropy { .. } => None,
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

    /// Whether the lock was held, and is [`Lost`](Self::Lost).
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// Whether the same call may succeed later, without a change to the program, the store or its
    /// configuration. `acquire` retries these errors. It also retries a permanent error of the
    /// store for up to two minutes, if the store has accepted this client before.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Busy { .. }
            | Self::TimedOut { .. }
            | Self::Unknown { .. }
            | Self::Late { .. } => true,
            Self::Backend { transient, .. } => *transient,
            Self::Store { source } => matches!(
                source.kind(),
                BackendErrorKind::Transient | BackendErrorKind::Unknown
            ),
            _ => false,
        }
    }

    /// Returns the time until the store's [recovery pause](BackendErrorCause::RecoveryPause) ends,
    /// if the call has failed because of one. The result is zero after that end.
    #[must_use]
    pub fn pause_left(&self) -> Option<Duration> {
        match self {
            Self::Backend { source, .. } => source.pause_left(),
            _ => None,
        }
    }

    /// Whether the table of the locks does not exist. A migration may be about to create it.
    pub(crate) fn is_missing_table(&self) -> bool {
        matches!(self, Self::Backend { source, .. }
            if source.known_cause() == Some(BackendErrorCause::MissingTable))
    }

    /// Whether the store grants no lock until an operator corrects its eviction policy.
    pub(crate) fn is_eviction(&self) -> bool {
        matches!(self, Self::Backend { source, transient: false, .. }
            if source.known_cause() == Some(BackendErrorCause::Eviction))
    }
}

/// For `?` on a call such as `connect`. For an error about one lock, use
/// [`LockError::from_backend`].
impl From<BackendError> for LockError {
    fn from(source: BackendError) -> Self {
        Self::Store { source }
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

impl LossReason {
    /// Whether the lock was lost, and not given up by its holder or a shutdown.
    pub(crate) const fn is_loss(self) -> bool {
        !matches!(self, Self::Released | Self::ShutDown)
    }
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
