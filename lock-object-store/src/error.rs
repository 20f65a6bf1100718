//! The errors of object_store, without secrets.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::iter::successors;

use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};
use object_store::Error;

/// Whether a request may change a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    Write,
}

/// The error of a request to `place`. `is_repeated` says whether we have retried the write. After a
/// retry, by us or by the client, the error describes only the last copy, and an earlier one may
/// still be applied.
pub(crate) fn failed(
    place: &str,
    error: &Error,
    effect: Effect,
    is_repeated: bool,
) -> BackendError {
    let Cause {
        text,
        code,
        is_permanent,
        ..
    } = cause(error);
    let (kind, advice) = match error {
        // S3 does not say which permission or which condition of a policy is not met.
        Error::PermissionDenied { .. } if code == "AccessDenied" => (
            BackendErrorKind::Permanent,
            "check the credentials, and the permissions to get, put and list objects. If the \
             policy of an S3 bucket requires encryption, set AWS_SERVER_SIDE_ENCRYPTION",
        ),
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => (
            BackendErrorKind::Permanent,
            "check the credentials, and the permissions to get, put and list objects",
        ),
        Error::NotFound { .. } => (BackendErrorKind::Permanent, "create the bucket"),
        Error::NotImplemented { .. } | Error::NotSupported { .. } => (
            BackendErrorKind::Unsupported,
            "locks need conditional writes",
        ),
        _ if is_permanent => (BackendErrorKind::Permanent, ""),
        // The client retries requests, so even after a refused connection a copy may be applied.
        _ if effect == Effect::Write => (BackendErrorKind::Unknown, ""),
        _ => (BackendErrorKind::Transient, ""),
    };
    let (kind, advice) = write_protection(&code).unwrap_or((kind, advice));
    // object_store reports its retries only in the text.
    let is_retry = error.to_string().contains(" retries, max_retries: ");
    let kind = match effect {
        Effect::Write if is_retry || is_repeated => BackendErrorKind::Unknown,
        _ => kind,
    };
    let mut sources = successors(error.source(), |&error| error.source());
    // Match the text: rustls wraps its errors in I/O errors, and is not a dependency when the
    // application supplies the client.
    let is_about_tls = sources.any(|it| it.to_string().starts_with("invalid peer certificate"));
    BackendError::new(kind, format!("{place}: {text}"))
        .with_advice(advice)
        .with_cause(is_about_tls.then_some(BackendErrorCause::Tls))
}

/// Whether the server rejects each write to the object, whatever its precondition.
pub(crate) fn is_write_protected(error: &Error) -> bool {
    write_protection(&cause(error).code).is_some()
}

/// The kind and the advice for Azure's error codes that have the same status as a lost race (409 or
/// 412). Any other code counts as a lost race, because servers have many names for that.
fn write_protection(code: &str) -> Option<(BackendErrorKind, &'static str)> {
    match code {
        "BlobImmutableDueToLegalHold" | "BlobImmutableDueToPolicy" => Some((
            BackendErrorKind::Permanent,
            "use a container without a legal hold or an immutability policy",
        )),
        "ContainerBeingDeleted" | "ContainerDisabled" => {
            Some((BackendErrorKind::Permanent, "restore the container"))
        }
        // A lease can expire, so a waiter keeps trying.
        "LeaseIdMissing" => Some((
            BackendErrorKind::Transient,
            "another program has leased the blob, so wait for that lease to end, or break it",
        )),
        _ => None,
    }
}

/// Whether the server has responded with status 429.
pub(crate) fn is_throttled(error: &Error) -> bool {
    cause(error).is_throttled
}

/// Whether the server has closed the request's connection without a response.
pub(crate) fn is_reset(error: &Error) -> bool {
    successors(error.source(), |&error| error.source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| {
            matches!(
                cause.kind(),
                ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
            )
        })
}

struct Cause {
    text: String,
    /// The error code in the server's response. It is empty if there is none.
    code: String,
    /// Whether the server has rejected the request permanently.
    is_permanent: bool,
    is_throttled: bool,
}

/// The cause of `error`.
///
/// Only the status and the code of the server's response are kept, because S3 echoes the signed
/// request there, including its session token. `object_store` has no public type for that response,
/// so this parses its text.
fn cause(error: &Error) -> Cause {
    let first_cause = successors(error.source(), |&error| error.source()).last();
    let text = first_cause.map_or_else(|| error.to_string(), ToString::to_string);
    let Some((_, answer)) = text.split_once("status code: ") else {
        let is_permanent = text.contains("redirect without LOCATION");
        return Cause {
            text,
            code: String::new(),
            is_permanent,
            is_throttled: false,
        };
    };
    let (status, body) = answer.split_once(':').unwrap_or((answer, ""));
    let code = body.split_once("<Code>").map(|(_, rest)| rest);
    let code = code.and_then(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric()).next());
    let is_bad_request = status.starts_with("400") && code != Some("RequestTimeout");
    let suffix = code.map(|code| format!(" ({code})")).unwrap_or_default();
    Cause {
        text: format!("the server returned {status}{suffix}"),
        code: code.unwrap_or_default().to_owned(),
        is_permanent: is_bad_request || status.starts_with("501"),
        is_throttled: status.starts_with("429"),
    }
}
