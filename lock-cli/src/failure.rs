//! An error of `fencelock` itself: a message and an exit code.

use std::fmt;
use std::io;

use fencelock::{BackendError, BackendErrorKind, LockError};

use crate::exit;
use crate::password::PasswordFile;

/// An error message with its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    message: String,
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
        }
    }
}

/// The statement that creates the table of the locks.
#[cfg(feature = "postgres")]
const TABLE: &str = fencelock::PostgresBackend::TABLE;
#[cfg(not(feature = "postgres"))]
const TABLE: &str = "";

/// How the stores say that a password is wrong.
const REFUSALS: [&str; 2] = ["refused the credentials", "authentication failed"];

/// The text of an error of the library. Its advice names functions, in place of which this command
/// has options and a statement.
pub(crate) fn message(error: &impl fmt::Display) -> String {
    let mut text = error.to_string();
    if let Some(file) = PasswordFile::opened()
        && REFUSALS.iter().any(|refusal| text.contains(refusal))
    {
        text = format!("{text}; the password is from {}", file.path.display());
    }
    if let Some((what, advice)) = text.split_once("such a URL: enable the feature `")
        && let Some((feature, _)) = advice.split_once('`')
    {
        return format!("{what}such a URL: install lock-cli with `--features {feature}`");
    }
    text.replace("`without_server_clock`", "`--without-server-clock`")
        .replace("`without_wakeups`", "`--without-wakeups`")
        .replace(
            "`PostgresBackend::TABLE` or `create_table`",
            &format!("`fencelock init`, or with this statement:\n{TABLE}"),
        )
        .replace(
            "`PostgresBackend::MIGRATION` or `migrate`",
            "`fencelock init`",
        )
        .replace("`PostgresBackend::MIGRATION`", "`fencelock init`")
        .replace("`PostgresBackend::TABLE`", "`fencelock init`")
        .replace(", or with `with_schema` if sqlx reads the URL", "")
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        let code = match &error {
            LockError::Invalid { .. }
            | LockError::Conflict { .. }
            | LockError::Unsupported { .. } => exit::USAGE,
            LockError::Busy { .. } | LockError::TimedOut { .. } => exit::BUSY,
            LockError::Lost { .. } => exit::LOST,
            LockError::Entropy { .. } | LockError::NoRuntime { .. } => exit::SYSTEM,
            // Late, Backend, Unknown, Closed: the store failed or was too slow.
            _ => exit::UNAVAILABLE,
        };
        Self::new(code, message(&error))
    }
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        let code = match error.kind() {
            BackendErrorKind::Invalid | BackendErrorKind::Conflict => exit::USAGE,
            _ => exit::UNAVAILABLE,
        };
        Self::new(code, message(&error))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_store_is_a_feature_of_the_command() {
        let what = "this build has no client for such a URL";
        let error = format!("{what}: enable the feature `fred` of fencelock");
        let expected = format!("{what}: install lock-cli with `--features fred`");
        assert_eq!(message(&error), expected);
    }
}
