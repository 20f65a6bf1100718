//! Maps the errors of the driver and the server. The server's own message is omitted: it can quote
//! a record, and the owner in a record is enough to release its lock.

use std::io;

use lock_core::backend::BackendErrorCause::{Credentials, Permission, Tls};
use lock_core::backend::BackendErrorKind::{Permanent, Transient, Unknown};
use lock_core::backend::{BackendError, BackendErrorKind};
use mongodb::error::{Error, ErrorKind};

pub(crate) const DUPLICATE_KEY: i32 = 11000;
pub(crate) const NOT_PRIMARY: i32 = 10107;

/// The single code with which Atlas reports all rejected requests.
const ATLAS: i32 = 8000;

/// A primary that has lost its majority does not reject a request, but never responds.
const CHECK_MEMBERS: &str = "check that the server runs. In a replica set, check with \
                             rs.status() that there is a primary, and that the primary and the \
                             reachable secondaries form a majority";

pub(crate) fn no_answer() -> BackendError {
    BackendError::unknown("no response in time").with_advice(CHECK_MEMBERS)
}

pub(crate) fn no_primary() -> BackendError {
    BackendError::transient("no primary is reachable").with_advice(CHECK_MEMBERS)
}

/// Adds advice to a connection error that has none.
pub(crate) fn not_connected(error: BackendError) -> BackendError {
    if error.advice().is_some() {
        return error;
    }
    error.with_advice(format!(
        "{CHECK_MEMBERS}. Also check that the client and the server both use TLS, or neither does"
    ))
}

pub(crate) fn strange_answer() -> BackendError {
    BackendError::unknown("invalid MongoDB response")
}

/// Like [`from_driver`], for a request that needs the permission for these `actions`.
pub(crate) fn needing(actions: &'static str) -> impl Fn(Error) -> BackendError {
    move |error| match &*error.kind {
        ErrorKind::Command(refusal) if matches!(refusal.code, 13 | ATLAS) => {
            let quota = if refusal.code == ATLAS {
                ", or the quota of Atlas is used up"
            } else {
                ""
            };
            BackendError::permanent(format!("the permission for {actions} is missing{quota}"))
                .with_advice("log in as a user with the role readWrite on the database")
                .with_cause(Permission)
        }
        _ => from_driver(error),
    }
}

pub(crate) fn from_driver(error: Error) -> BackendError {
    match *error.kind {
        ErrorKind::Command(error) => from_code(error.code),
        ErrorKind::ServerSelection { .. } => no_primary(),
        ErrorKind::Authentication { .. } => from_code(18),
        ErrorKind::Io(error) => from_io(&error),
        ErrorKind::DnsResolve { message, .. } => BackendError::transient(message),
        ErrorKind::InvalidTlsConfig { .. } => bad_tls_files(),
        ErrorKind::IncompatibleServer { message, .. } => BackendError::permanent(message),
        ErrorKind::InvalidArgument { .. } => {
            BackendError::permanent("the driver rejected a setting")
                .with_advice("check replicaSet, directConnection and the options for the login")
        }
        ErrorKind::ConnectionPoolCleared { .. } => {
            BackendError::unknown("the connection was closed")
        }
        _ => strange_answer(),
    }
}

pub(crate) fn bad_tls_files() -> BackendError {
    BackendError::permanent("cannot read a TLS certificate or key file")
        .with_advice(
            "tlsCAFile must be a PEM file, and tlsCertificateKeyFile must contain a certificate \
             and its private key",
        )
        .with_cause(Tls)
}

fn from_io(error: &io::Error) -> BackendError {
    match error.kind() {
        // rustls reports all its errors with this kind.
        io::ErrorKind::InvalidData => BackendError::permanent(format!("TLS failed: {error}"))
            .with_advice(
                "set tlsCAFile to the server's CA certificate, and connect with a host name that \
                 the server's certificate lists",
            )
            .with_cause(Tls),
        io::ErrorKind::ConnectionRefused => BackendError::transient(error.to_string()),
        _ => BackendError::unknown(format!("the connection failed: {error}")),
    }
}

/// The error for a server error code.
pub(crate) fn from_code(code: i32) -> BackendError {
    let (kind, text, advice) = meaning(code);
    BackendError::new(kind, format!("{text} (error {code})"))
        .with_advice(advice)
        .with_cause((code == 18).then_some(Credentials))
}

/// Whether the server is a secondary, or is stepping down or shutting down.
pub(crate) const fn is_not_primary(code: i32) -> bool {
    matches!(code, 91 | 189 | NOT_PRIMARY | 11600 | 11602 | 13435 | 13436)
}

/// The kind, the message and the advice for an error code.
const fn meaning(code: i32) -> (BackendErrorKind, &'static str, &'static str) {
    match code {
        18 => (
            Permanent,
            "the login was rejected",
            "check the user, the password and authSource",
        ),
        121 => (
            Permanent,
            "the collection's validator rejected the document",
            "remove the validator with collMod",
        ),
        322 | 498_870 => (
            Permanent,
            "the server requires an API version",
            "set the server parameter requireApiVersion to false",
        ),
        13297 => (
            Permanent,
            "the database exists with different capitalization",
            "write the database name in the URL with the same capitalization as on the server",
        ),
        50 | 64 | 100 | 148 => (
            Unknown,
            "a majority of the replica set's members did not respond in time",
            CHECK_MEMBERS,
        ),
        // A primary that steps down during a command may have applied a part of it.
        _ if is_not_primary(code) => (
            Unknown,
            "the server is not the primary",
            "check that a majority of the replica set's members is running, and use a URL without \
             directConnection so that the client can find the primary",
        ),
        // The server's rate limits reject a command before it starts.
        462 => (Transient, "the server is overloaded", ""),
        _ => (
            Unknown,
            "the server returned an error",
            "look the code up in MongoDB's list of error codes",
        ),
    }
}
