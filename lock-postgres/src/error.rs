//! What an error of the client means for a request.

use std::error::Error as _;
use std::io;

use lock_core::{BackendError, BackendErrorKind};
use tokio_postgres::Error;
use tokio_postgres::error::{DbError, SqlState};

/// Why a request failed.
pub(crate) enum Failure {
    /// Another transaction has locked the row or the table. Nothing was changed.
    Locked,
    Other(BackendError),
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Locked => row_is_locked(),
            Failure::Other(error) => error,
        }
    }
}

pub(crate) fn row_is_locked() -> BackendError {
    BackendError::transient("another transaction has locked the row of this lock, or its table")
}

/// The failure of a request that was sent.
pub(crate) fn request_failed(error: Error) -> Failure {
    match error.as_db_error() {
        Some(answer) if *answer.code() == SqlState::LOCK_NOT_AVAILABLE => Failure::Locked,
        Some(answer) => Failure::Other(refused(answer)),
        None => Failure::Other(BackendError::unknown(error.to_string()).with_source(error)),
    }
}

/// The error of a connection that was not opened. `servers` are hosts and ports. With
/// `has_new_credentials`, the next attempt asks the application for them again.
pub(crate) fn connect_failed(
    servers: &str,
    error: Error,
    has_new_credentials: bool,
) -> BackendError {
    let (kind, cause) = match (error.as_db_error(), error.source()) {
        // The class "invalid authorization".
        (Some(answer), _) if has_new_credentials && answer.code().code().starts_with("28") => {
            (BackendErrorKind::Transient, answer.message().to_owned())
        }
        (Some(answer), _) => (kind(answer), answer.message().to_owned()),
        (None, Some(cause)) => {
            let text = cause.to_string();
            // The network may recover. A setting does not, such as a missing password.
            let is_network =
                cause.is::<io::Error>() && !text.starts_with("invalid peer certificate");
            let kind = if is_network {
                BackendErrorKind::Transient
            } else {
                BackendErrorKind::Permanent
            };
            (kind, text)
        }
        (None, None) => (BackendErrorKind::Transient, error.to_string()),
    };
    let text = format!("cannot connect to {servers}: {cause}");
    match kind {
        // No request was sent.
        BackendErrorKind::Unknown => BackendError::transient(text),
        kind => BackendError::new(kind, text),
    }
    .with_source(error)
}

/// Whether an error of [`connect_failed`] is about the password. No other host is sent it then.
pub(crate) fn is_wrong_password(error: &BackendError) -> bool {
    let cause = error.source().and_then(|it| it.downcast_ref::<Error>());
    cause.and_then(Error::code) == Some(&SqlState::INVALID_PASSWORD)
}

/// An answer of the server. Its details may contain an owner, so only the message is kept.
fn refused(answer: &DbError) -> BackendError {
    let (message, code) = (answer.message(), answer.code());
    let text = match *code {
        // The command replaces the end of this text.
        SqlState::UNDEFINED_TABLE => {
            format!("{message}: create it with `PostgresBackend::TABLE` or `create_table`")
        }
        SqlState::INSUFFICIENT_PRIVILEGE if message.contains("fencelock") => {
            format!("{message}: the user needs SELECT, INSERT and UPDATE on the table fencelock")
        }
        // Only creating the table needs another right.
        SqlState::INSUFFICIENT_PRIVILEGE => {
            format!("{message}: run `PostgresBackend::TABLE` as a user with this right")
        }
        _ => message.to_owned(),
    };
    BackendError::new(kind(answer), text)
}

/// What may help. The server has undone the transaction, except where a pooler has lost it.
fn kind(answer: &DbError) -> BackendErrorKind {
    let code = answer.code();
    let class = code.code().get(..2).unwrap_or_default();
    match class {
        // The answer of a pooler that has lost its own connection.
        "08" => BackendErrorKind::Unknown,
        // Conflicts with other transactions, missing resources, shutdowns, a full or broken disk, a
        // server that was a primary, and internal errors.
        "25" | "40" | "53" | "55" | "57" | "58" | "XX" => BackendErrorKind::Transient,
        _ => BackendErrorKind::Permanent,
    }
}
