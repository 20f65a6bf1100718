//! The text and the source of a [`LockError`]. thiserror cannot derive them, because the source is
//! not the field itself.

use std::error::Error;
use std::fmt;

use super::LockError;
use crate::types::holder::HeldBy;

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid { what, advice } => write!(f, "invalid {what}: {advice}"),
            Self::Busy {
                key,
                holder,
                in_this_process,
            } => {
                write!(
                    f,
                    "lock {key} is busy: {}",
                    HeldBy(holder, *in_this_process)
                )
            }
            Self::TimedOut {
                key,
                waited,
                holder,
                in_this_process,
            } => {
                let held_by = HeldBy(holder, *in_this_process);
                write!(f, "lock {key} is still busy after {waited:.1?}: {held_by}")
            }
            Self::Backend { key, source, .. } => write!(
                f,
                "lock {key}: the store failed, and nothing was changed: {source}"
            ),
            Self::Unknown { key, source } => write!(
                f,
                "lock {key}: unknown outcome, the store may or may not have applied the request: \
                 {source}"
            ),
            Self::Store { source } => source.fmt(f),
            Self::Late { key, remaining } => write!(
                f,
                "lock {key} was granted too late, with {remaining:.1?} of validity left; \
                 the store is slow for this ttl, so use a longer one"
            ),
            Self::Lost { key, reason } => write!(f, "lock {key} is lost: {reason}"),
            Self::Conflict { key, found } => write!(
                f,
                "lock {key}: the store has {found} at this key, which this client cannot use as a \
                 lock; choose another name, or delete the value unless it is another client's lock"
            ),
            Self::Unsupported { key, what } => {
                write!(f, "lock {key}: this store does not support {what}")
            }
            Self::Closed { key } => write!(f, "lock {key}: the locks were shut down"),
            Self::NoRuntime { key } => write!(
                f,
                "lock {key}: call this inside a tokio runtime that has its time driver enabled, \
                 or use the blocking locks"
            ),
            Self::Entropy { source } => {
                write!(f, "the operating system's random source failed: {source}")
            }
            Self::TooManyStarts { key, period, limit } => write!(
                f,
                "lock {key}: the job has reached its limit of starts ({limit}) for {period} \
                 without a success; to run it again in this period, raise or remove the limit, or \
                 use `fencelock jobs --reset-starts`"
            ),
            // The log has the error of a body, and must not show a key by default.
            Self::Stopped { .. } => f.write_str("the job is being stopped"),
        }
    }
}

/// The text has the message of the store's error, so the chain continues behind that error.
impl Error for LockError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Backend { source, .. }
            | Self::Unknown { source, .. }
            | Self::Store { source } => source.source(),
            _ => None,
        }
    }
}
