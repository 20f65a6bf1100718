//! Maps error codes to errors. The server's own message is omitted: it can quote a record, or a
//! password that is misplaced in the URL.

use std::io;

use lock_core::backend::BackendErrorCause::{Credentials, MissingTable, Permission};
use lock_core::backend::BackendErrorKind::{Permanent, Transient, Unknown};
use lock_core::backend::{BackendError, BackendErrorKind};

pub(crate) const READ_ONLY: u16 = 1290;

/// "Value out of range", which our writes cause on purpose on a read-only server.
const DEMOTED: u16 = 1690;

const LOCKED: &str = "another session has locked the row or table";

/// By default, `mysqldump` locks all tables of its database, which blocks renewals until it ends.
pub(crate) const DUMP_ADVICE: &str = "if you back up this database with mysqldump or mariadb-dump, \
    pass `--single-transaction` so that it locks no table, or keep the locks in a database of \
    their own";

pub(crate) enum Failure {
    /// The server's error code.
    Refused(u16),
    Other(BackendError),
}

impl Failure {
    pub(crate) const fn is_read_only(&self) -> bool {
        matches!(self, Self::Refused(code) if is_read_only(*code))
    }

    /// Whether the server may be broken. Its address may point to another server by now.
    pub(crate) const fn is_unknown(&self) -> bool {
        matches!(self, Self::Refused(code) if matches!(meaning(*code), (Unknown, ..)))
    }

    /// Whether a permission is missing. The server keeps the session of a dropped user open.
    pub(crate) const fn is_denied(&self) -> bool {
        matches!(self, Self::Refused(1142 | 1143))
    }

    pub(crate) const fn is_limit(&self) -> bool {
        matches!(self, Self::Refused(code) if is_limit(*code))
    }

    /// A deadlock: another client has written the row.
    pub(crate) const fn is_lost_race(&self) -> bool {
        matches!(self, Self::Refused(1213))
    }
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        Self::Other(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Other(BackendError::unknown(error.to_string()))
    }
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        let permission = failure.is_denied().then_some(Permission);
        let code = match failure {
            Failure::Refused(code) => code,
            Failure::Other(error) => return error,
        };
        let (kind, text, advice) = meaning(code);
        let cause = match code {
            1045 | 1698 => Some(Credentials),
            1146 => Some(MissingTable),
            _ => permission,
        };
        Self::new(kind, format!("{text} (error {code})"))
            .with_advice(advice)
            .with_cause(cause)
    }
}

const fn is_read_only(code: u16) -> bool {
    matches!(code, READ_ONLY | DEMOTED | 1036 | 1792 | 1836 | 1874)
}

/// A limit of the server or the account, such as that of connections.
const fn is_limit(code: u16) -> bool {
    matches!(code, 1040 | 1203 | 1226)
}

/// The kind, the message and the advice for an error code.
const fn meaning(code: u16) -> (BackendErrorKind, &'static str, &'static str) {
    match code {
        _ if is_read_only(code) => (
            Transient,
            "the server is read-only",
            "name the primary server in the URL",
        ),
        // The server has one code for a wait for a row and a wait for a table.
        1205 => (Transient, LOCKED, DUMP_ADVICE),
        1020 | 1213 => (Transient, LOCKED, ""),
        _ if is_limit(code) => (
            Transient,
            "too many connections or statements",
            "raise the connection or statement limit of the server or the account",
        ),
        1045 | 1130 | 1698 => (
            Permanent,
            "access denied",
            "check the user, the password, and whether the account requires TLS",
        ),
        1820 | 1862 | 3118 | 4151 => (
            Permanent,
            "the account is locked, or its password has expired",
            "unlock the account or set a new password with ALTER USER",
        ),
        1044 | 1049 => (
            Permanent,
            "the database is missing, or hidden from this user",
            "correct the URL's database name, or GRANT the user permissions on the table of the \
             locks",
        ),
        1142 | 1143 => (
            Permanent,
            "the user lacks a permission",
            "GRANT SELECT, INSERT, UPDATE, DELETE on the table, and CREATE to create it",
        ),
        1146 => (
            Permanent,
            "the table of the locks does not exist",
            "run `fencelock init`, or call `create_table` or `Store::set_up` when each instance of \
             your application starts",
        ),
        1054 | 1176 | 1264 | 1364 | 1406 => (
            Permanent,
            "the table has unexpected columns or keys",
            "recreate the table with the statement in `MysqlBackend::TABLE`",
        ),
        3159 => (
            Permanent,
            "the server requires TLS",
            "add ssl-mode=required to the URL",
        ),
        1129 => (
            Permanent,
            "the server blocks this host after too many interrupted logins",
            "failed TLS handshakes are a possible cause: check the TLS settings of the clients on \
             this host, then flush the server's host cache",
        ),
        1184 => (
            Permanent,
            "the server's init_connect failed",
            "correct the SQL in the server variable init_connect, or GRANT the user the \
             permissions to run it",
        ),
        1524 => (
            Permanent,
            "the server has not loaded the user's login plugin",
            "choose another login plugin with ALTER USER",
        ),
        3955 => (
            Permanent,
            "the account is blocked after too many wrong passwords",
            "unlock it with ALTER USER",
        ),
        3032 => (Transient, "the server is in offline mode", ""),
        // The disk can also fill up during the commit, so the write may have been applied.
        1021 | 1114 => (
            Unknown,
            "the server's disk or the table is full",
            "free disk space on the server, or raise the limit of its tablespace",
        ),
        1047 => (
            Unknown,
            "the node is not ready, for example because it has left its cluster",
            "connect to a node of the cluster's primary component (the nodes that have a quorum)",
        ),
        _ => (
            Unknown,
            "the server returned an error",
            "look the error code up with MySQL's `perror` command",
        ),
    }
}
