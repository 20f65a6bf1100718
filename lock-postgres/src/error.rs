//! What a server error means for a request.

use std::fmt::Display;

use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};

/// The SQLSTATE codes that this crate reacts to.
pub(crate) mod code {
    pub(crate) const NOT_SUPPORTED: &str = "0A000";
    /// Returned for a text that is no value of its type. Only `sql/parts/is_inspected.sql` has one.
    pub(crate) const OTHER_TIMELINE: &str = "22P02";
    pub(crate) const READ_ONLY: &str = "25006";
    pub(crate) const UNKNOWN_STATEMENT: &str = "26000";
    pub(crate) const INVALID_AUTHORIZATION: &str = "28000";
    pub(crate) const INVALID_PASSWORD: &str = "28P01";
    pub(crate) const INVALID_SCHEMA: &str = "3F000";
    pub(crate) const INSUFFICIENT_PRIVILEGE: &str = "42501";
    pub(crate) const UNDEFINED_COLUMN: &str = "42703";
    pub(crate) const UNDEFINED_TABLE: &str = "42P01";
    /// Returned if no unique index matches an `ON CONFLICT` clause.
    pub(super) const INVALID_COLUMN_REFERENCE: &str = "42P10";
    /// Returned, among other cases, when the `NOTIFY` queue is full.
    pub(crate) const LIMIT_EXCEEDED: &str = "54000";
    pub(super) const LOCK_TIMEOUT: &str = "55P03";
    /// A lock timeout, a serialization failure and a deadlock.
    pub(super) const CONFLICTS: [&str; 3] = [LOCK_TIMEOUT, "40001", "40P01"];
}

/// Parts of the messages with which PgBouncer rejects a login. It uses one code for all its errors.
const REFUSALS_OF_POOLER: [&str; 5] = [
    "authentication failed",
    "login rejected",
    "no such ",
    "SSL required",
    "unsupported startup parameter",
];

/// Why a request failed.
#[derive(Clone)]
pub(crate) enum Failure {
    Refused(ServerError),
    /// The reply does not fit the request. The next replies on that connection may not either.
    OutOfStep(BackendError),
    /// The connection became unusable while the request waited for it.
    NotSent,
    Other(BackendError),
}

/// An error from the server. Its details may contain an owner, so only the message is kept.
#[derive(Clone)]
pub(crate) struct ServerError {
    pub(crate) code: String,
    pub(crate) message: String,
    /// Whether the server terminates the session.
    pub(crate) is_fatal: bool,
}

impl Failure {
    pub(crate) fn has_code(&self, code: &str) -> bool {
        matches!(self, Self::Refused(server_error) if server_error.code == code)
    }

    /// Whether the error is unrelated to the statement, the user and other transactions. The server
    /// may then be broken, and its address may already point to a replacement.
    pub(crate) fn blames_server(&self) -> bool {
        // The classes for data, constraints, transactions, prepared statements, schemas, syntax
        // and permissions, resources, limits, the state of an object, and cancellations. Then those
        // for the check of a view, and for the exceptions of triggers in PL/pgSQL or another
        // language.
        const UNDERSTOOD: [&str; 14] = [
            "22", "23", "25", "26", "3F", "40", "42", "53", "54", "55", "57", "44", "P0", "38",
        ];
        let is_understood =
            |it: &ServerError| UNDERSTOOD.iter().any(|class| it.code.starts_with(class));
        matches!(self, Self::Refused(server_error) if !is_understood(server_error))
    }

    /// Whether the session's role may have been dropped. The server keeps such a session open, and
    /// reports the table as missing if the role has lost its permission for the schema.
    pub(crate) fn blames_user(&self) -> bool {
        self.has_code(code::INSUFFICIENT_PRIVILEGE) || self.has_code(code::UNDEFINED_TABLE)
    }

    /// Whether another transaction has locked or changed the row or the table. Nothing was changed.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused(server_error) if server_error.is_conflict())
    }
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        Self::Other(error)
    }
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(server_error) => server_error.into_error(),
            Failure::OutOfStep(error) | Failure::Other(error) => error,
            Failure::NotSent => {
                Self::transient("the connection was replaced before the request was sent")
            }
        }
    }
}

/// A commit keeps its rows locked while it waits for a synchronous standby.
pub(crate) fn row_is_locked() -> BackendError {
    BackendError::transient("another transaction has locked the row of this lock, or its table")
        .with_advice(
            "if this persists, that transaction's commit may be waiting for a synchronous standby \
             that is gone, which `fencelock check` detects",
        )
}

/// Explains why a renewal that waits for no row has failed, if a restore is a likely cause. The
/// restore is often the very job that the lock protects.
pub(crate) fn explain_failed_renewal(failure: Failure) -> BackendError {
    const SEPARATE: &str = "if a job restores this database or locks its tables, keep the locks \
        in a database of their own";
    if failure.has_code(code::LOCK_TIMEOUT) {
        let text = "another transaction has locked the table fencelock, so no lock can be renewed";
        return BackendError::transient(text).with_advice(format!(
            "{SEPARATE}. `pg_restore --clean` also needs `--single-transaction`, so that it \
             leaves no empty tables if it is stopped"
        ));
    }
    let lacks_key = failure.has_code(code::INVALID_COLUMN_REFERENCE);
    let error = BackendError::from(failure);
    if lacks_key || error.known_cause() == Some(BackendErrorCause::MissingTable) {
        let advice = format!("{SEPARATE}. After a restore, `fencelock init` repairs the table");
        return error.with_advice(advice);
    }
    error
}

/// The error if a login yields a read-only session. A failover may make the server writable.
pub(crate) fn read_only(servers: impl Display) -> BackendError {
    let text = format!("cannot connect to {servers}: database does not allow writes");
    BackendError::transient(text).with_advice(
        "check that the URL names the primary and not only a standby, that the primary runs, and \
         that default_transaction_read_only is off",
    )
}

pub(crate) fn missing_table(message: impl Into<String>) -> BackendError {
    BackendError::permanent(message)
        .with_cause(BackendErrorCause::MissingTable)
        .with_advice(
            "create it with `fencelock init`, `PostgresBackend::TABLE` or `create_table`, or let \
             each instance of your application call `Store::set_up` when it starts",
        )
}

pub(crate) fn missing_key() -> BackendError {
    BackendError::permanent("the table fencelock has no primary key on its column `key`")
        .with_advice(
            "a restore may be running, or may have been interrupted. After it has ended, run \
             `fencelock init` or `PostgresBackend::migrate` as the table's owner",
        )
}

pub(crate) fn unexpected_answer() -> BackendError {
    BackendError::unknown("the server's response does not match the statement")
}

impl ServerError {
    fn is_conflict(&self) -> bool {
        !self.is_fatal && code::CONFLICTS.contains(&self.code.as_str())
    }

    /// Whether the server will keep rejecting the statement, although other statements may work on
    /// the same table.
    pub(crate) fn is_denial(&self) -> bool {
        // A constraint, a missing permission or row-level security, the check of a view, and an
        // exception from a trigger.
        const DENIALS: [&str; 4] = ["23", "42501", "44", "P0"];
        self.is_unsupported() || self.is_any_of(&DENIALS)
    }

    /// Whether the server rejects the statement for all users: it lacks a feature or a function, or
    /// its configuration rules the function out.
    pub(crate) fn is_unsupported(&self) -> bool {
        self.is_any_of(&["0A", "42883", "55000"])
    }

    /// Whether the session continues, and the error has one of these codes or classes.
    fn is_any_of(&self, codes: &[&str]) -> bool {
        !self.is_fatal && codes.iter().any(|start| self.code.starts_with(start))
    }

    fn into_error(self) -> BackendError {
        if self.is_conflict() {
            return row_is_locked();
        }
        let message = &self.message;
        let is_denied = self.code == code::INSUFFICIENT_PRIVILEGE;
        let error = BackendError::new(self.remedy(), message)
            .with_cause(is_denied.then_some(BackendErrorCause::Permission));
        let error = match self.code.as_str() {
            code::UNDEFINED_TABLE => missing_table(message),
            code::INVALID_COLUMN_REFERENCE => missing_key(),
            code::INSUFFICIENT_PRIVILEGE if message.ends_with(" fencelock") => error.with_advice(
                "the user needs SELECT, INSERT, UPDATE and DELETE on the table fencelock",
            ),
            _ => error,
        };
        // A session can end after its commit, and a pooler can lose its own connection.
        if self.is_fatal || self.code == "40003" || self.code.starts_with("08") {
            return error.with_kind(BackendErrorKind::Unknown);
        }
        error
    }

    /// The error kind, depending on whether a later retry may succeed.
    fn remedy(&self) -> BackendErrorKind {
        match self.code.get(..2).unwrap_or_default() {
            // Connection errors, conflicts with other transactions, missing resources, shutdowns, a
            // full or broken disk, a demoted primary, and internal errors.
            "08" | "25" | "40" | "53" | "55" | "57" | "58" | "XX" => BackendErrorKind::Transient,
            _ => BackendErrorKind::Permanent,
        }
    }

    pub(crate) fn cause_at_login(&self) -> Option<BackendErrorCause> {
        let is_of_pooler = self.code == "08P01" && self.message.ends_with("authentication failed");
        (self.code == code::INVALID_PASSWORD || is_of_pooler)
            .then_some(BackendErrorCause::Credentials)
    }

    /// The error kind of a rejected login. With `has_new_credentials`, the next attempt may use
    /// different credentials.
    pub(crate) fn kind_at_login(&self, has_new_credentials: bool) -> BackendErrorKind {
        let is_of_pooler = |text: &&str| self.code == "08P01" && self.message.contains(text);
        let is_refused = self.code.starts_with("28") || REFUSALS_OF_POOLER.iter().any(is_of_pooler);
        match (is_refused, has_new_credentials) {
            (true, true) => BackendErrorKind::Transient,
            (true, false) => BackendErrorKind::Permanent,
            (false, _) => self.remedy(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_that_has_undone_the_statement_is_not_applied() {
        for (code, is_fatal, kind) in [
            ("40003", false, BackendErrorKind::Unknown),
            ("08P01", false, BackendErrorKind::Unknown),
            ("XX000", true, BackendErrorKind::Unknown),
            ("57P01", true, BackendErrorKind::Unknown),
            ("XX000", false, BackendErrorKind::Transient),
            ("40001", false, BackendErrorKind::Transient),
            ("42501", false, BackendErrorKind::Permanent),
        ] {
            let server_error = ServerError {
                code: code.to_owned(),
                message: String::new(),
                is_fatal,
            };
            assert_eq!(server_error.into_error().kind(), kind, "{code}");
        }
    }
}
