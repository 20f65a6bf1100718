//! Classifies gRPC errors: their meaning for a request, and for its connection.

use std::error::Error;

use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};
use tonic::{Code, Status};

use crate::url::Member;

/// What a request can do to an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The request cannot change who has an entry, or when the entry expires.
    None,
    Changes,
}

/// Whether etcd has rejected the request because the connection must log in again. A token expires
/// after a few idle minutes, and when users or roles change.
pub(super) fn needs_login(status: &Status) -> bool {
    let reasons = [
        "invalid auth token",
        "user name is empty",
        "revision of auth store is old",
        "revision in header is old",
    ];
    let says = |reason: &&str| status.message().contains(reason);
    status.code() == Code::Unauthenticated || reasons.iter().any(says)
}

/// Whether the connection should be replaced, because another member or connection may work.
pub(super) fn ends_connection(status: &Status) -> bool {
    status.code() == Code::Unavailable || status.source().is_some() || needs_login(status)
}

/// Whether the code says nothing about the request, the user or the load. The member or its proxy
/// may be broken then, while its address points to another one by now.
pub(super) fn is_unknown(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unknown | Code::Internal | Code::DataLoss | Code::Aborted | Code::FailedPrecondition
    )
}

pub(super) fn classify(status: &Status, effect: Effect, member: &Member) -> BackendError {
    let message = status.message();
    let is_refused = ["etcdserver: no leader", "etcdserver: too many requests"].contains(&message);
    let (kind, advice) = match status.code() {
        Code::InvalidArgument if message.ends_with("user name is empty") => (
            BackendErrorKind::Permanent,
            "add user and password, or a client certificate, to the URL",
        ),
        _ if is_refused || needs_login(status) => (BackendErrorKind::Transient, ""),
        // A lease expired before its key was written.
        Code::NotFound => (BackendErrorKind::Transient, ""),
        Code::PermissionDenied => (
            BackendErrorKind::Permanent,
            "the etcd user needs a role with readwrite on the folder (key prefix) of the locks",
        ),
        Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => {
            (BackendErrorKind::Permanent, "")
        }
        _ if effect == Effect::None => (BackendErrorKind::Transient, ""),
        // This includes a full database, because etcd applies the write that fills it.
        _ => (BackendErrorKind::Unknown, ""),
    };
    let cause = status.source().map_or_else(|| message.into(), root_cause);
    let is_login = message.starts_with("etcdserver: authentication failed");
    BackendError::new(kind, format!("etcd at {member}: {cause}"))
        .with_advice(advice)
        .with_cause(is_login.then_some(BackendErrorCause::Credentials))
}

pub(super) fn root_cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use BackendErrorKind::{Permanent, Transient, Unknown};

    #[test]
    fn a_write_is_unknown_unless_etcd_has_refused_it() {
        let (host, port) = ("a".to_owned(), 1);
        let member = Member { host, port };
        for (code, message, kind) in [
            (Code::Unavailable, "no leader", Transient),
            (Code::Unavailable, "request timed out", Unknown),
            (Code::Unavailable, "leader changed", Unknown),
            (Code::ResourceExhausted, "too many requests", Transient),
            (Code::ResourceExhausted, "database space exceeded", Unknown),
            (
                Code::InvalidArgument,
                "revision of auth store is old",
                Transient,
            ),
            (Code::PermissionDenied, "permission denied", Permanent),
        ] {
            let status = Status::new(code, format!("etcdserver: {message}"));
            assert_eq!(classify(&status, Effect::Changes, &member).kind(), kind);
            assert!(!classify(&status, Effect::None, &member).may_have_been_applied());
        }
    }
}
