//! The outcome of a request: it got a response, it was not applied, or its effect is unknown.
//!
//! The engine must distinguish two kinds of failure. If a request was not applied, the store is
//! unchanged. If its outcome is unknown, the store may have applied it, or may still apply it at
//! any later time.

use crate::backend::Ownership;
use crate::types::error::{BackendError, LockError, LossReason};
use crate::types::key::LockKey;

/// The result of one request.
#[derive(Debug, Clone)]
pub(crate) enum Outcome<T> {
    /// The store has responded.
    Answered(T),
    /// The request has failed, and the store will never apply it.
    NotApplied(BackendError),
    /// The request has failed or timed out, and the store may apply it.
    Unknown(BackendError),
}

impl<T> Outcome<T> {
    /// Classifies the result of a backend call. `resends` says that the store's client library may
    /// send a request more than once. In that case every error is an unknown outcome, because the
    /// error describes only the last copy, and an earlier copy may have been applied.
    pub(super) fn of(result: Result<T, BackendError>, resends: bool) -> Self {
        match result {
            Ok(response) => Self::Answered(response),
            // No copy of a paused attempt was sent.
            Err(error) if error.pause_left().is_some() => Self::NotApplied(error),
            Err(error) if error.may_have_been_applied() || resends => Self::Unknown(error),
            Err(error) => Self::NotApplied(error),
        }
    }

    /// The error, if the request has failed.
    pub(crate) const fn error(&self) -> Option<&BackendError> {
        match self {
            Self::Answered(_) => None,
            Self::NotApplied(error) | Self::Unknown(error) => Some(error),
        }
    }

    /// Returns the response, or converts the failure into a [`LockError`] for `key`.
    pub(crate) fn into_result(self, key: &LockKey) -> Result<T, LockError> {
        match self {
            Self::Answered(response) => Ok(response),
            Self::NotApplied(error) | Self::Unknown(error) => {
                Err(LockError::from_backend(key, error))
            }
        }
    }
}

impl Outcome<Ownership> {
    /// Returns a `LossReason` if the store responded that the entry is missing or has another
    /// owner. Returns `None` for any other outcome.
    pub(crate) const fn loss(&self) -> Option<LossReason> {
        match self {
            Self::Answered(Ownership::Absent) => Some(LossReason::Absent),
            Self::Answered(Ownership::Taken) => Some(LossReason::Taken),
            _ => None,
        }
    }
}
