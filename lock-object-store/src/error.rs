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
    let (cause, is_refusal) = cause(error);
    let (kind, advice) = match error {
        // S3 does not say which permission or which condition of a policy is not met.
        Error::PermissionDenied { .. } if cause.ends_with("(AccessDenied)") => (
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
        _ if is_refusal => (BackendErrorKind::Permanent, ""),
        // The client retries requests, so even after a refused connection a copy may be applied.
        _ if effect == Effect::Write => (BackendErrorKind::Unknown, ""),
        _ => (BackendErrorKind::Transient, ""),
    };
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
    BackendError::new(kind, format!("{place}: {cause}"))
        .with_advice(advice)
        .with_cause(is_about_tls.then_some(BackendErrorCause::Tls))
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

/// The cause of `error`, and whether the server has rejected the request permanently.
///
/// Only the status and the code of the server's response are kept, because S3 echoes the signed
/// request there, including its session token. `object_store` has no public type for that response,
/// so this parses its text.
fn cause(error: &Error) -> (String, bool) {
    let first_cause = successors(error.source(), |&error| error.source()).last();
    let text = first_cause.map_or_else(|| error.to_string(), ToString::to_string);
    let Some((_, answer)) = text.split_once("status code: ") else {
        let is_redirect = text.contains("redirect without LOCATION");
        return (text, is_redirect);
    };
    let (status, body) = answer.split_once(':').unwrap_or((answer, ""));
    let code = body.split_once("<Code>").map(|(_, rest)| rest);
    let code = code.and_then(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric()).next());
    let is_refusal = status.starts_with("400") && code != Some("RequestTimeout");
    let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
    let is_refusal = is_refusal || status.starts_with("501");
    (format!("the server returned {status}{code}"), is_refusal)
}
