//! An error of `fencelock` itself: a message and an exit code.

use std::fmt;
use std::io;

use fencelock::backend::BackendErrorCause;
use fencelock::{BackendError, BackendErrorKind, LockError};

use crate::exit;
use crate::store::password::PasswordFile;

/// An error message with its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
    pub(crate) cause: Option<BackendErrorCause>,
}

impl Failure {
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(exit::USAGE, message)
    }

    pub(crate) fn system(action: &str, error: &io::Error) -> Self {
        Self::new(exit::SYSTEM, format!("cannot {action}: {error}"))
    }

    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            cause: None,
        }
    }
}

/// The statement that creates the table of the locks.
pub(crate) const TABLE: &str = cfg_select! {
    feature = "postgres" => fencelock::PostgresBackend::TABLE,
    _ => "",
};

/// Adds context that only the CLI has to a library error: the password file in use, or the
/// statement that creates a missing table.
pub(crate) fn explain(text: &str, cause: Option<BackendErrorCause>) -> String {
    match (cause, PasswordFile::opened()) {
        (Some(BackendErrorCause::Credentials), Some(file)) => {
            format!("{text}; {}", file.describe())
        }
        // Only the advice for PostgreSQL refers to this constant, which an operator cannot read.
        (Some(BackendErrorCause::MissingTable), _) if text.contains("PostgresBackend::TABLE") => {
            format!("{text}, or with this statement:\n{TABLE}")
        }
        _ => text.to_owned(),
    }
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        let code = match &error {
            LockError::Invalid { .. }
            | LockError::Conflict { .. }
            | LockError::Unsupported { .. } => exit::USAGE,
            LockError::Busy { .. } | LockError::TimedOut { .. } => exit::BUSY,
            LockError::Lost { .. } => exit::LOST,
            LockError::TooManyStarts { .. } => exit::TOO_MANY_STARTS,
            LockError::Entropy { .. } | LockError::NoRuntime { .. } => exit::SYSTEM,
            // Late, Backend, Unknown, Closed: the store failed or was too slow.
            _ => exit::UNAVAILABLE,
        };
        let cause = match &error {
            LockError::Backend { source, .. } | LockError::Unknown { source, .. } => {
                source.known_cause()
            }
            _ => None,
        };
        Self {
            code,
            message: error.to_string(),
            cause,
        }
    }
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        let code = match error.kind() {
            BackendErrorKind::Invalid | BackendErrorKind::Conflict => exit::USAGE,
            _ => exit::UNAVAILABLE,
        };
        Self {
            code,
            message: error.to_string(),
            cause: error.known_cause(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&explain(&self.message, self.cause))
    }
}
