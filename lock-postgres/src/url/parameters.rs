//! The parameters that clients of PostgreSQL know, and what each means here.

/// How a parameter is handled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Treatment {
    /// It is applied, under this canonical name.
    Honour(&'static str),
    /// It configures a pool or a cache, or requests what happens anyway.
    Ignore,
    /// It decides where the locks are or how safe the connection is, and cannot be honoured.
    Refuse(&'static str),
}

/// The parameters that tokio-postgres reads.
pub(super) const OF_CLIENT: [&str; 16] = [
    "user",
    "dbname",
    "host",
    "hostaddr",
    "port",
    "options",
    "application_name",
    "sslnegotiation",
    "channel_binding",
    "connect_timeout",
    "tcp_user_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
    "load_balance_hosts",
];

const OURS: [&str; 10] = [
    "password",
    "passfile",
    "recovery_pause",
    "schema",
    "search_path",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "ssl",
];

/// The names that sqlx, JDBC and others use.
const ALIASES: [(&str, &str); 11] = [
    ("ssl-mode", "sslmode"),
    ("ssl-root-cert", "sslrootcert"),
    ("ssl-ca", "sslrootcert"),
    ("ssl-cert", "sslcert"),
    ("ssl-key", "sslkey"),
    ("keepalives_count", "keepalives_retries"),
    ("currentSchema", "search_path"),
    ("options[search_path]", "search_path"),
    ("ApplicationName", "application_name"),
    ("channelBinding", "channel_binding"),
    ("connectTimeout", "connect_timeout"),
];

const IGNORED: [&str; 22] = [
    "client_encoding",
    "connection_limit",
    "default_query_exec_mode",
    "fallback_application_name",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "max_connection_lifetime",
    "max_idle_connection_lifetime",
    "max_protocol_version",
    "pgbouncer",
    "pipelining",
    "prepareThreshold",
    "prepared_statement_cache_size",
    "reWriteBatchedInserts",
    "socketTimeout",
    "socket_timeout",
    "sslcompression",
    "statement-cache-capacity",
    "statement_cache_size",
    "supa",
    "tcpKeepAlive",
];

/// `None` for a name that no client knows.
pub(super) fn treatment(name: &str, value: &str) -> Option<Treatment> {
    let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
    let mut known = OF_CLIENT.into_iter().chain(OURS);
    if let Some(name) = alias.map(|it| it.1).or(known.find(|known| *known == name)) {
        return Some(Treatment::Honour(name));
    }
    let own_tls = "remove it, or pass a TLS library of your own to `from_config`";
    Some(match (name, value) {
        _ if IGNORED.contains(&name) || name.starts_with("pool_") => Treatment::Ignore,
        _ if name.starts_with("options[") && name.ends_with(']') => Treatment::Honour("options"),
        ("target_session_attrs" | "targetServerType", "standby" | "secondary" | "slave") => {
            Treatment::Refuse("locks need the primary, so remove this setting")
        }
        ("target_session_attrs" | "targetServerType", _)
        | ("gssencmode" | "gssEncMode", "disable" | "prefer" | "allow")
        | ("sslsni", "1")
        | ("sslcertmode", "allow")
        | ("requiressl", "0")
        | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2")
        | ("ssl_max_protocol_version", "TLSv1.3") => Treatment::Ignore,
        ("requiressl", _) => Treatment::Refuse("write sslmode=require"),
        ("gssencmode" | "gssEncMode", _) => Treatment::Refuse("write sslmode=require instead"),
        ("service", _) => Treatment::Refuse(
            "write the service's host, port, user and database in the URL instead",
        ),
        ("sslpassword", _) => {
            Treatment::Refuse("decrypt the client's key file with `openssl pkey` instead")
        }
        ("require_auth", _) => Treatment::Refuse("write channel_binding=require, or remove it"),
        ("requirepeer" | "replication" | "min_protocol_version", _) => {
            Treatment::Refuse("remove it")
        }
        (
            "sslcrl"
            | "sslcrldir"
            | "sslsni"
            | "sslcertmode"
            | "sslidentity"
            | "sslaccept"
            | "sslfactory"
            | "ssl_min_protocol_version"
            | "ssl_max_protocol_version",
            _,
        ) => Treatment::Refuse(own_tls),
        _ => return None,
    })
}
