//! What the error texts of Redis and Valkey mean.

use lock_core::backend::BackendErrorKind;

/// The first word, which is the error's code.
pub(crate) fn code(text: &str) -> &str {
    text.split(' ').next().unwrap_or_default()
}

/// The server rejects long requests of unauthenticated clients with "unauthenticated multibulk".
pub(crate) fn is_about_credentials(text: &str) -> bool {
    ["NOAUTH", "WRONGPASS"].contains(&code(text))
        || text.contains("Protocol error: unauthenticated")
}

/// Removes the prefix that some server versions add to errors inside scripts, such as
/// `@user_script: 12: -`.
pub(crate) fn without_script_position(text: &str) -> &str {
    match text.trim_start_matches('@').strip_prefix("user_script:") {
        Some(rest) => rest.split_once(": ").map_or(rest, |(_, text)| text),
        None => text,
    }
    .trim_start_matches('-')
}

/// Whether the server is not a working primary. After a failover, its address may point to another
/// server.
pub(crate) fn is_demoted(text: &str) -> bool {
    ["READONLY", "LOADING", "MASTERDOWN"].contains(&code(text))
}

/// Whether this error always means that the server rejected the command without running it.
pub(crate) fn is_refusal(text: &str) -> bool {
    const CODES: [&str; 17] = [
        "OOM",
        "MISCONF",
        "LOADING",
        "READONLY",
        "CLUSTERDOWN",
        "MASTERDOWN",
        "TRYAGAIN",
        "NOREPLICAS",
        "BUSY",
        "MOVED",
        "ASK",
        "CROSSSLOT",
        "NOPERM",
        "NOAUTH",
        "WRONGPASS",
        "NOSCRIPT",
        "DENIED",
    ];
    CODES.contains(&code(text))
        || is_missing_permission(text)
        || is_unknown_command(text)
        || is_full(text)
}

/// The kind of an error about a request that was not applied.
pub(crate) fn kind_if_not_applied(text: &str) -> BackendErrorKind {
    match code(text) {
        "NOPERM" | "NOAUTH" | "WRONGPASS" | "DENIED" | "WRONGTYPE" | "CROSSSLOT" => {
            BackendErrorKind::Permanent
        }
        _ if is_missing_permission(text) || is_unknown_command(text) => BackendErrorKind::Permanent,
        "ERR" if is_full(text) || is_cluster_down(text) || is_slot_moving(text) => {
            BackendErrorKind::Transient
        }
        "ERR" => BackendErrorKind::Permanent,
        _ => BackendErrorKind::Transient,
    }
}

pub(crate) fn is_permanent(text: &str) -> bool {
    kind_if_not_applied(text) == BackendErrorKind::Permanent
}

/// Before Redis 7.2, a missing permission inside a script has no error code of its own.
pub(crate) fn is_missing_permission(text: &str) -> bool {
    code(text) == "NOPERM"
        || text.contains("executing the script can't")
        || text.contains("ACL failure in script")
}

/// Whether the user may not access a channel. The quoted names after the server's text are ignored.
pub(crate) fn denies_channel(text: &str) -> bool {
    let reason = text.split('"').next().unwrap_or_default();
    let object = reason.split_once("to access");
    object.is_some_and(|(_, object)| object.contains("channel"))
}

/// Whether the server does not have the command. Covers the messages of Redis, Valkey, Envoy and
/// Upstash.
pub(crate) fn is_unknown_command(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let known = [
        "unknown command",
        "unknown redis command",
        "unsupported command",
        "command is not available",
    ];
    known.iter().any(|words| text.contains(words))
}

/// Whether the node considers its cluster down. With `cluster-allow-reads-when-down`, it starts a
/// script and rejects the first write, and that error has no code of its own.
pub(crate) fn is_cluster_down(text: &str) -> bool {
    code(text) == "CLUSTERDOWN" || text.contains("cluster is down")
}

/// Whether a command in a script was rejected because its slot is migrating.
fn is_slot_moving(text: &str) -> bool {
    text.contains("a non local key in a cluster node")
}

/// Whether the server has reached its connection limit, and so runs no command on this connection.
/// Covers the messages of Redis and Upstash.
pub(crate) fn is_full(text: &str) -> bool {
    text.starts_with("ERR max number of clients")
        || text.starts_with("ERR max concurrent connections")
}

/// Whether only a cluster node returns this error.
pub(crate) fn is_from_cluster(text: &str) -> bool {
    ["MOVED", "ASK", "CROSSSLOT"].contains(&code(text))
}

/// Whether this is the error that a server without cluster support returns for a `CLUSTER` command.
pub(crate) fn is_no_cluster(text: &str) -> bool {
    text.contains("cluster support disabled")
}
