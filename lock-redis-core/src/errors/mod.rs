//! The errors that callers see. Each says whether the request may have been applied.
//!
//! No message contains a URL, a password, or data that was sent. The server's text is included only
//! where it is known to mention nothing but commands, keys and channels.

pub(crate) mod failure;
pub(crate) mod server_error;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};

use crate::errors::failure::{Failure, FailureKind};
use crate::errors::server_error::{
    denies_channel, is_demoted, is_from_cluster, is_missing_permission, is_no_cluster, is_refusal,
    kind_if_not_applied, without_script_position,
};
use crate::reply::Reply;

/// The maximum number of characters of a server's text in a message.
const MAX_SERVER_TEXT: usize = 200;

/// The cures for a server that may evict locks.
pub(crate) const EVICTION_ADVICE: &str = "set maxmemory-policy noeviction, or keep the locks on a \
    server of their own. To accept the risk, add `?allow_eviction=true` to the URL. A backend \
    from `from_client` or `from_config` needs `allow_eviction()` instead";

/// The cures for a user who may not use the channel of a wake-up. The server does not say whether
/// the command or the channel is denied.
const CHANNEL_ADVICE: &str = "allow this command and the channels, with `&*` or the pattern of the \
    prefix, such as `&lock:*`. Or use `without_wakeups` or `--without-wakeups`";

/// What to do about a server that the recovery pause does not cover.
pub(crate) const NOT_COVERED_ADVICE: &str = "protect a leader with `with_takeover_delay` or \
    --takeover-delay, and other locks with fencing tokens. To accept the risk, add \
    `?recovery_pause=0` to the URL";

/// Says that the recovery pause does not cover `server`.
pub(crate) fn not_covered(server: impl fmt::Display, reason: &str) -> String {
    format!(
        "the recovery pause does not cover {server} ({reason}), so a lock can get a second holder \
         after a restart or a failover"
    )
}

/// The error for a failed connection attempt. Nothing was applied.
pub(crate) fn cannot_connect(address: &str, failure: &Failure) -> BackendError {
    let kind = match failure.kind() {
        _ if failure.is_about_credentials() => {
            let kind = if failure.has_new_credentials() {
                BackendErrorKind::Transient
            } else {
                BackendErrorKind::Permanent
            };
            let advice = "check user and password (in a URL, a password without a user is written \
                          `:password@`)";
            return BackendError::new(kind, format!("{address} rejected the credentials"))
                .with_cause(failure.cause())
                .with_advice(advice);
        }
        FailureKind::ServerError => kind_if_not_applied(failure.text()),
        FailureKind::Config | FailureKind::Rejected => BackendErrorKind::Permanent,
        _ => BackendErrorKind::Transient,
    };
    let why = sanitize(failure.text());
    let advice = if failure.is_unknown_command() && why.contains("SELECT") {
        " (if it is a sentinel, write redis-sentinel://host?sentinelServiceName=NAME)"
    } else if failure.server_error().is_some_and(is_no_cluster) {
        " (write redis:// instead of redis-cluster://, or rediss:// with TLS)"
    } else {
        ""
    };
    let error = BackendError::new(kind, format!("cannot connect to {address}: {why}{advice}"));
    with_details(error, failure)
}

/// The error if connecting to `server` took longer than `limit`. Nothing was applied.
pub(crate) fn no_connection_within(server: impl fmt::Display, limit: Duration) -> BackendError {
    BackendError::transient(format!(
        "cannot connect to {server}: no response within {limit:?}"
    ))
}

/// The error for a failed request to a server that is assumed to be standalone. A redirection means
/// that it is actually a cluster node.
pub(crate) fn request_to_single_server_failed(failure: &Failure) -> BackendError {
    match failure.server_error() {
        // Not transient, because the keys stay on the other node.
        Some(text) if !failure.may_be_resent() && is_from_cluster(text) => {
            BackendError::permanent(format!(
                "the server is a node of a cluster, and other nodes have some of the keys: write \
                 redis-cluster:// instead of redis://, or rediss-cluster:// with TLS: {}",
                sanitize(text)
            ))
        }
        _ => request_failed(failure),
    }
}

/// The error for a failed request.
pub(crate) fn request_failed(failure: &Failure) -> BackendError {
    use BackendErrorKind::{Permanent, Transient, Unknown};
    match failure.original() {
        Some(error) if !failure.may_be_resent() => return error.clone(),
        Some(pause) if failure.kind() == FailureKind::Paused => {
            return pause.clone().with_kind(Unknown);
        }
        _ => {}
    }
    let text = sanitize(failure.text());
    let about_credentials = failure.is_about_credentials();
    let (kind, message) = match failure.kind() {
        _ if about_credentials => (
            Permanent,
            "the server rejected the credentials: check user and password".to_owned(),
        ),
        // A known rejection happens before a script runs. Any other error may come from the middle
        // of the script.
        FailureKind::ServerError => {
            let kind = if is_refusal(failure.text()) {
                kind_if_not_applied(failure.text())
            } else {
                Unknown
            };
            let cure = if denies_channel(&text) {
                " (allow the channels with `&*` or the pattern of the prefix, such as `&lock:*`, \
                 and pass that prefix to `with_prefix` or `--prefix`)"
            } else if text.contains("to access") {
                " (if the user may only access keys with a certain prefix, set that prefix with \
                 `with_prefix` or `--prefix`)"
            } else {
                ""
            };
            (kind, format!("the server responded: {text}{cure}"))
        }
        FailureKind::NotSent => (Transient, format!("cannot connect: {text}")),
        FailureKind::Rejected => (Permanent, format!("cannot connect: {text}")),
        FailureKind::Evicts => (
            Permanent,
            format!("{text}, so it may evict a held lock, and grant it to a second holder"),
        ),
        FailureKind::Timeout => (Unknown, "the server did not respond in time".to_owned()),
        _ => (Unknown, format!("the connection failed: {text}")),
    };
    // A server may have accepted an earlier copy of the request. A missing permission or a wrong
    // key type would have stopped every copy.
    let may_differ =
        kind == Transient || about_credentials || failure.kind() == FailureKind::Evicts;
    let error = if failure.may_be_resent() && may_differ {
        BackendError::unknown(format!(
            "{message} (an earlier copy of the request may have reached the server)"
        ))
    } else {
        BackendError::new(kind, message)
    };
    with_details(error, failure)
}

/// The error of an attempt, if an earlier one of the same owner may have been granted.
pub(crate) fn after_unsettled_attempt(error: BackendError) -> BackendError {
    let evicts = error.known_cause() == Some(BackendErrorCause::Eviction);
    if error.kind() != BackendErrorKind::Transient && !evicts {
        return error;
    }
    let text = format!("{error} (an earlier attempt may have acquired the lock)");
    BackendError::unknown(text)
        .with_source(error)
        .with_source_in_message()
}

/// The error if the server rejected `command` inside a script that changed nothing.
pub(crate) fn refused_in_script(command: &str, text: &str) -> BackendError {
    let text = without_script_position(text);
    let kind = kind_if_not_applied(text);
    let uses_channel = command.ends_with("PUBLISH") || command.ends_with("SUBSCRIBE");
    let advice = match command {
        _ if kind != BackendErrorKind::Permanent => "",
        "TIME" => "allow this command, or use `without_server_clock` or `--without-server-clock`",
        _ if uses_channel && is_missing_permission(text) => CHANNEL_ADVICE,
        _ if uses_channel || command == "PING" => {
            "allow this command, or use `without_wakeups` or `--without-wakeups`"
        }
        _ => "",
    };
    let text = sanitize(text);
    BackendError::new(kind, format!("the server rejected {command}: {text}")).with_advice(advice)
}

/// The error for a reply that the script or command never returns.
pub(crate) fn unexpected_reply() -> BackendError {
    BackendError::unknown(
        "unexpected reply: check whether a proxy between this client and Redis mixes up replies",
    )
}

/// The error for an unusable URL. `reason` describes the wrong part and shows a correct URL. It
/// must not quote parts that may be secret.
pub(crate) fn invalid_url(reason: impl fmt::Display) -> BackendError {
    let text = format!("invalid Redis URL: {reason}");
    BackendError::new(BackendErrorKind::Invalid, text)
}

/// The error if the URL needs TLS, but `client` was built without it. Applications enable TLS with
/// a feature of `fencelock`, or of the client's crate.
pub(crate) fn tls_is_disabled(client: &str) -> BackendError {
    invalid_url(format_args!(
        "rediss:// needs TLS: enable the feature `tls` or `{client}-tls` of fencelock, or `tls` of lock-{client}"
    ))
}

/// Whether one of our scripts reports that the server is not a working primary.
pub(crate) fn reports_demotion(reply: &Reply) -> bool {
    script_reports(reply, is_demoted)
}

/// Whether the server has rejected a request, or a command inside its script, with an error for
/// which `matches` is true.
pub(crate) fn is_rejected_with(result: &Result<Reply, Failure>, matches: fn(&str) -> bool) -> bool {
    match result {
        Ok(reply) => script_reports(reply, matches),
        Err(failure) => failure.server_error().is_some_and(matches),
    }
}

fn script_reports(reply: &Reply, matches: fn(&str) -> bool) -> bool {
    let Reply::List(items) = reply else {
        return false;
    };
    match items.as_slice() {
        [Reply::Text(word), _, Reply::Text(text)] if *word == b"failed" || *word == b"left" => {
            matches(without_script_position(&String::from_utf8_lossy(text)))
        }
        _ => items.iter().any(|item| script_reports(item, matches)),
    }
}

/// Adds the cause, the advice and the source of `failure`.
fn with_details(error: BackendError, failure: &Failure) -> BackendError {
    let error = error
        .with_cause(failure.cause())
        .with_advice(failure.advice());
    match failure.source() {
        Some(source) => error
            .with_shared_source(Arc::clone(source))
            .with_source_in_message(),
        None => error,
    }
}

/// Returns the server's text on one line, truncated, and without the echoed request arguments.
fn sanitize(text: &str) -> String {
    let text = text.split(", with args").next().unwrap_or_default();
    text.chars()
        .take(MAX_SERVER_TEXT)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect::<String>()
        .trim()
        .into()
}

#[cfg(test)]
mod tests;
