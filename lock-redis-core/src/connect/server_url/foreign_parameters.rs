//! The parameters of other libraries that this one does not apply.
//!
//! A parameter is accepted only if ignoring it can neither move a lock nor weaken TLS. Names are in
//! lower case and without underscores.

use super::tls_parameters::is_switch;

/// Settings of the other library's own connections.
const HARMLESS: &[&str] = &[
    // Timeouts
    "connecttimeout",
    "contexttimeoutenabled",
    "dialtimeout",
    "readtimeout",
    "readwritetimeout",
    "sentinelsocketconnecttimeout",
    "sentinelsockettimeout",
    "socketconnecttimeout",
    "sockettimeout",
    "timeout",
    "visibilitytimeout",
    "writetimeout",
    // Retries
    "dialerretries",
    "dialerretrytimeout",
    "failingtimeoutseconds",
    "maxredirects",
    "maxretries",
    "maxretrybackoff",
    "minretrybackoff",
    "retryinterval",
    "retryonerror",
    "retryontimeout",
    // Pools
    "connmaxidletime",
    "connmaxlifetime",
    "connmaxlifetimejitter",
    "healthcheckinterval",
    "idlecheckfrequency",
    "idletimeout",
    "lazy",
    "maxactiveconns",
    "maxconcurrentdials",
    "maxconnage",
    "maxconnections",
    "maxidleconns",
    "minidleconns",
    "persistent",
    "persistentid",
    "poolfifo",
    "poolmaxsize",
    "poolminsize",
    "poolsize",
    "pooltimeout",
    // Sockets
    "family",
    "readbuffersize",
    "socketkeepalive",
    "socketreadsize",
    "tcpkeepalive",
    "tcpnodelay",
    "writebuffersize",
    // The client's name and implementation
    "clientclass",
    "clientname",
    "libname",
    "libraryname",
    "libraryversion",
    "libversion",
    // The decoding of replies
    "decoderesponses",
    "encoding",
    "encodingerrors",
    "legacyresponses",
    // Reads from replicas. Locks are always on the primary.
    "clienttype",
    "readonly",
    "replicaonly",
    "routebylatency",
    "routerandomly",
    "usedisconnectedreplicas",
    // These can only relax the verification of the server's certificate, which is always on.
    "skipverify",
    "sslcertreqs",
    "sslcheckhostname",
    "sslexcludeverifyflags",
    "verifypeer",
];

/// Returns what to write instead of a parameter, or `None` if the parameter can be ignored.
pub(super) fn objection(name: &str, value: &str) -> Option<&'static str> {
    // A switch cannot turn TLS off, and the parser rejects one that asks for more than the scheme.
    if !HARMLESS.contains(&name) && !is_switch(name) {
        Some(replacement(name))
    } else if hides_parameter(value) {
        Some(
            "its value contains another parameter. Remove that one, or write `&` before it, as in \
             redis://host?timeout=5s&db=1. Each database has its own locks, so change it in all \
             processes together",
        )
    } else {
        None
    }
}

/// Whether `value` contains another parameter, as in Lettuce's `timeout=5s;database=1`.
fn hides_parameter(value: &str) -> bool {
    let after_separator = value.split_once([';', ',', '?', '&', ' ']);
    after_separator.is_some_and(|(_, rest)| rest.contains('='))
}

/// Returns what to write instead of an unknown parameter.
fn replacement(name: &str) -> &'static str {
    let certificate_words = ["cert", "cafile", "capath", "sslca", "tlsca", "keyfile"];
    if name.starts_with("db") || name.contains("database") || name == "select" {
        "remove it, or select the database as in redis://host:6379/1. Each database has its own \
         locks, so change it in all processes together"
    } else if name.ends_with("prefix") || name.ends_with("namespace") {
        "write redis://host:6379, and set a key prefix with `with_prefix` or `--prefix`"
    } else if name == "auth" {
        "to log in, write redis://user:password@host:6379"
    } else if name == "replicas" {
        "write redis://host:6379, and call `with_replicas` on the builder to wait for replicas"
    } else if certificate_words.iter().any(|word| name.contains(word)) {
        "to name certificates, write rediss://host:6379?cacert=FILE&cert=FILE&key=FILE"
    } else {
        "correct or remove it, or write `%26` for an `&` in a password, such as \
         redis://host?password=a%26b"
    }
}
