//! The errors of the store. They name a path, and never the content of a file.

use std::io::{self, ErrorKind};
use std::path::Path;

use lock_core::backend::{BackendError, BackendErrorKind};

/// The error of a system call that has changed no lock.
pub(crate) fn failed(action: &str, path: &Path, error: io::Error) -> BackendError {
    let kind = match error.kind() {
        ErrorKind::PermissionDenied
        | ErrorKind::ReadOnlyFilesystem
        | ErrorKind::NotADirectory
        | ErrorKind::AlreadyExists
        | ErrorKind::InvalidInput
        | ErrorKind::InvalidFilename
        | ErrorKind::Unsupported => BackendErrorKind::Permanent,
        _ => BackendErrorKind::Transient,
    };
    of_kind(kind, action, path, error)
}

pub(crate) fn of_kind(
    kind: BackendErrorKind,
    action: &str,
    path: &Path,
    error: io::Error,
) -> BackendError {
    let message = format!("cannot {action} {}: {error}", path.display());
    BackendError::new(kind, message)
        .with_source(error)
        .with_source_in_message()
}

/// The error for something at `path` that is not a lock file.
pub(crate) fn conflict(what: &str, path: &Path) -> BackendError {
    let message = format!("{what} ({})", path.display());
    BackendError::new(BackendErrorKind::Conflict, message)
}

pub(crate) fn stays_locked(path: &Path) -> BackendError {
    let path = path.display();
    BackendError::transient(format!(
        "another process keeps {path} locked: check whether that process is suspended"
    ))
}
