//! The reason why an attempt failed, and its conversion into the error that the caller gets.
//!
//! Only the queue head talks to the store, so any other waiter that gives up reports the head's
//! last failure. That failure may be old. If it says how long the holder's entry has left, the
//! error reports that duration minus the age of the failure.

use std::time::Duration;

use crate::runtime::clock::Moment;
use crate::types::error::LockError;
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// Why the last attempt to take a lock failed.
#[derive(Clone)]
pub(crate) enum AttemptFailure {
    Busy {
        holder: Holder,
        /// When the holder was seen.
        at: Moment,
        in_this_process: bool,
    },
    Error(LockError),
}

impl AttemptFailure {
    /// Creates the failure which reports that the lock was busy at the time `at`, and that its
    /// holder is unknown.
    pub(crate) fn busy(at: Moment) -> Self {
        Self::Busy {
            holder: Holder::new(),
            at,
            in_this_process: false,
        }
    }

    /// The failure for a lock that a task of this process holds.
    pub(super) fn busy_here(holder: Holder, at: Moment) -> Self {
        Self::Busy {
            holder,
            at,
            in_this_process: true,
        }
    }

    /// The time until the store's recovery pause ends, if the attempt has failed because of one.
    pub(crate) fn pause_left(&self) -> Option<Duration> {
        match self {
            Self::Busy { .. } => None,
            Self::Error(error) => error.pause_left(),
        }
    }

    /// Converts the failure into the error for a caller that makes only one attempt and does not
    /// wait.
    pub(crate) fn into_error(self, key: &LockKey) -> LockError {
        match self {
            Self::Error(error) => error,
            Self::Busy {
                holder,
                at,
                in_this_process,
            } => LockError::Busy {
                key: key.clone(),
                holder: aged(holder, at),
                in_this_process,
            },
        }
    }

    /// Converts the failure into the error for a caller that gives up after it has waited for the
    /// time `waited`.
    pub(crate) fn into_timeout(self, key: &LockKey, waited: Duration) -> LockError {
        match self {
            Self::Error(error) => error,
            Self::Busy {
                holder,
                at,
                in_this_process,
            } => LockError::TimedOut {
                key: key.clone(),
                waited,
                holder: aged(holder, at),
                in_this_process,
            },
        }
    }
}

/// Updates the remaining time of the holder's entry by subtracting the time that has passed since
/// `at`. `at` is when the holder was observed.
fn aged(mut holder: Holder, at: Moment) -> Holder {
    let age = at.elapsed();
    holder.remaining = holder.remaining.map(|left| left.saturating_sub(age));
    holder
}
