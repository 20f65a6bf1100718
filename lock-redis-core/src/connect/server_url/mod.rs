//! URLs of one server, of some nodes of a cluster, or of sentinels.
//!
//! Errors never quote a part of the URL, because it may belong to an unescaped password.

mod foreign_parameters;
mod tls_parameters;

use std::borrow::Cow;
use std::sync::Arc;

use lock_core::backend::BackendError;
use lock_core::backend::kit::misplaced_password;
use percent_encoding::percent_decode_str;
use url::{Host, ParseError, Url};

use crate::connect::endpoint::{Address, Endpoint, Protocol};
use crate::connect::settings::Settings;
use crate::errors::invalid_url;
use tls_parameters::{FileParameters, asks_for_tls};
pub use tls_parameters::{TlsFile, TlsFiles};

const SERVER_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

/// Azure and StackExchange.Redis write `host:6380,password=KEY,ssl=True`.
const SETTING_AS_HOST: &str = "a setting such as `password=` or `ssl=` comes after the wrong \
     separator character: write rediss://:PASSWORD@host:6380, or redis:// without TLS";

/// The servers that a URL refers to.
pub(crate) enum Target {
    Server(Endpoint),
    /// Some nodes of a cluster.
    Cluster(Vec<Endpoint>),
    Sentinel {
        sentinels: Vec<Endpoint>,
        /// The name under which the sentinels monitor the primary.
        name: String,
        /// How to connect to the primary, wherever it is.
        primary: Endpoint,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Server,
    Unix,
    Cluster,
    Sentinel,
}

/// Parses a URL. The timeouts and the client come from `settings`.
pub(crate) fn parse(url: &str, settings: &Settings) -> Result<Target, BackendError> {
    let no_scheme = || invalid_url("the scheme is missing: write redis://host:6379");
    let (scheme, rest) = url.trim().split_once(':').ok_or_else(no_scheme)?;
    let rest = match rest.strip_prefix("//") {
        Some(rest) => rest,
        None if rest.starts_with('/') => match parse_scheme(scheme)? {
            // `unix:/run/redis.sock`
            (Kind::Unix, _) => rest,
            _ => {
                return Err(invalid_url(
                    "two slashes must follow the scheme, as in redis://",
                ));
            }
        },
        None => return Err(no_scheme()),
    };
    let (kind, tls) = parse_scheme(scheme)?;
    // The URL parser does not support lists of hosts.
    let parse_host = |host: &str, tail: &str| {
        let url = Url::parse(&format!("{scheme}://{host}{tail}"));
        url.map_err(|error| invalid_url(wrong_part(error)))
    };
    let (mut urls, mut hosts, mut parameters) = (Vec::new(), Vec::new(), Parameters::default());
    // Celery writes a whole URL for each sentinel: `sentinel://a;sentinel://b`.
    for part in rest.split(&*format!(";{scheme}://")) {
        let (authority, tail) = part.split_at(part.find(['/', '?', '#']).unwrap_or(part.len()));
        if kind != Kind::Unix && tail.contains('@') {
            return Err(invalid_url(
                "in a user or a password, write `%2F` for `/`, `%3F` for `?`, `%23` for `#` and \
                 `%40` for `@`, such as redis://:pass%23word@host",
            ));
        }
        let authority = without_repeated_credentials(authority);
        let (credentials, named) = authority.rsplit_once('@').unwrap_or(("", &*authority));
        if named.contains('=') || misplaced_password::is_in_credentials(credentials) {
            return Err(invalid_url(SETTING_AS_HOST));
        }
        if matches!(kind, Kind::Cluster | Kind::Sentinel) && names_host(credentials) {
            return Err(invalid_url(
                "all hosts of a list must have the same user and password: write \
                 redis-cluster://user:password@host1,host2, and `%40` for an `@` in a password",
            ));
        }
        let named: Vec<_> = named.split(',').map(str::to_owned).collect();
        let url = parse_host(named.first().map_or("", String::as_str), tail)?;
        parameters.add(&url, credentials, kind)?;
        urls.push(url);
        hosts.extend(named);
    }
    if !tls && kind != Kind::Unix && urls.iter().any(asks_for_tls) {
        return Err(invalid_url(
            "a parameter asks for TLS, but only the scheme turns it on: write rediss://host:6379, \
             rediss-cluster:// or rediss-sentinel://",
        ));
    }
    parameters.check(kind)?;
    hosts.append(&mut parameters.hosts);
    if hosts.len() > 1 && matches!(kind, Kind::Server | Kind::Unix) {
        return Err(invalid_url(
            "several hosts need redis-cluster://host1,host2 or redis-sentinel://host1,host2",
        ));
    }
    let Some(url) = urls.first() else {
        return Err(invalid_url(wrong_part(ParseError::EmptyHost)));
    };
    // Error messages quote these parts, so they must not contain a password.
    let shown = [url.path(), parameters.primary.as_deref().unwrap_or("")].concat();
    let mut users = parameters
        .username
        .iter()
        .chain(&parameters.sentinel_username);
    if has_password(&shown) || users.any(|user| has_password(user)) {
        return Err(invalid_url(
            "the password seems to come after the wrong separator character: write \
             redis+unix:///path?db=1&pass=PASSWORD",
        ));
    }
    let (protocol, may_fall_back) = match parameters.protocol.as_deref() {
        None => (Protocol::Resp3, true),
        Some("2" | "resp2") => (Protocol::Resp2, false),
        Some("3" | "resp3") => (Protocol::Resp3, false),
        Some(_) => {
            return Err(invalid_url(
                "the protocol must be `resp2` or `resp3`: write redis://host?protocol=resp2",
            ));
        }
    };
    let allow_eviction = match parameters.allow_eviction.as_deref() {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => {
            return Err(invalid_url(
                "`allow_eviction` must be `true` or `false`: write \
                 redis://host?allow_eviction=true",
            ));
        }
    };
    let recovery_pause = parameters.recovery_pause.as_deref().map(str::parse);
    let recovery_pause = recovery_pause.transpose().map_err(|_| {
        invalid_url(
            "`recovery_pause` must be a duration, or 0 for no pause: write \
             redis://host?recovery_pause=30s",
        )
    })?;
    if parameters.password.is_some() && settings.credentials.is_some() {
        return Err(invalid_url(
            "it has a password, although a credentials callback provides one for each connection: \
             write redis://user@host:6379",
        ));
    }
    // redis-cli takes the word as a password, and other clients as a user. A rejected user's name
    // appears in the server's ACL log, so a guess could expose a password.
    if parameters.has_single_word && parameters.password.is_none() && settings.credentials.is_none()
    {
        return Err(invalid_url(
            "the word before `@` could be a user or a password: write redis://:password@host, or \
             redis://user:@host for a user without a password",
        ));
    }
    // Without a password, the client libraries would connect as the default user.
    let or_empty = |password: Option<String>, username: &Option<String>| {
        password.or_else(|| username.as_ref().map(|_| String::new()))
    };
    let database = parameters.database.as_deref().unwrap_or("0").parse();
    let address = match kind {
        Kind::Unix => unix_address(url)?,
        _ => tcp_address(url, SERVER_PORT)?,
    };
    let server = Endpoint {
        password: or_empty(parameters.password, &parameters.username),
        username: parameters.username,
        database: database
            .map_err(|_| invalid_url("the database must be a number: write redis://host:6379/1"))?,
        protocol,
        may_fall_back,
        allow_eviction,
        recovery_pause,
        tls,
        tls_files: tls.then(|| Arc::new(parameters.tls_files.into_files())),
        ..Endpoint::new(address, settings)
    };
    let all = |endpoint: &Endpoint, port| -> Result<Vec<_>, BackendError> {
        let addresses = hosts
            .iter()
            .map(|host| tcp_address(&parse_host(host, "")?, port));
        addresses.map(|address| Ok(endpoint.at(address?))).collect()
    };
    Ok(match kind {
        Kind::Server | Kind::Unix => Target::Server(server),
        Kind::Cluster => Target::Cluster(all(&server, SERVER_PORT)?),
        Kind::Sentinel => {
            let sentinel = Endpoint {
                password: or_empty(parameters.sentinel_password, &parameters.sentinel_username),
                username: parameters.sentinel_username,
                credentials: None,
                database: 0,
                ..server.clone()
            };
            Target::Sentinel {
                sentinels: all(&sentinel, SENTINEL_PORT)?,
                name: parameters.primary.ok_or_else(|| {
                    invalid_url("the name of the primary is missing: write redis-sentinel://host?sentinelServiceName=NAME")
                })?,
                primary: server,
            }
        }
    })
}

/// Returns the kind of URL, and whether the scheme enables TLS.
fn parse_scheme(scheme: &str) -> Result<(Kind, bool), BackendError> {
    let scheme = scheme.to_ascii_lowercase();
    // Other libraries write `redis-sentinel` or `redis+sentinel`.
    let (server, kind) = scheme.split_once(['-', '+']).unwrap_or((&scheme, ""));
    let tls = matches!(server, "rediss" | "valkeys");
    let kind = match (server, kind) {
        // Celery and Lettuce (Spring) write `redis+socket` and `redis-socket`.
        ("unix" | "socket", "") | ("redis" | "valkey", "unix" | "socket") => Kind::Unix,
        ("redis" | "rediss" | "valkey" | "valkeys", "") => Kind::Server,
        ("redis" | "rediss" | "valkey" | "valkeys", "cluster") => Kind::Cluster,
        ("sentinel", "") | ("redis" | "rediss" | "valkey" | "valkeys", "sentinel") => {
            Kind::Sentinel
        }
        _ => {
            return Err(invalid_url(
                "the scheme is unknown: use redis://, rediss:// (TLS), redis+unix://, redis-cluster:// or \
                 redis-sentinel://",
            ));
        }
    };
    Ok((kind, tls))
}

/// The part of a URL before the path, without credentials that a later host of a list repeats:
/// `user:password@a,user:password@b`.
fn without_repeated_credentials(authority: &str) -> Cow<'_, str> {
    match authority.split_once('@') {
        Some((credentials, hosts)) if hosts.contains('@') => {
            let repeated = format!(",{credentials}@");
            Cow::Owned(authority.replace(&repeated, ","))
        }
        _ => Cow::Borrowed(authority),
    }
}

/// Whether `credentials` contains a host between two sets of credentials, as in
/// `user:password@a,other`.
fn names_host(credentials: &str) -> bool {
    let first = credentials.split_once('@');
    first.is_some_and(|(_, rest)| rest.contains(','))
}

/// Whether `text` contains a parameter with a password. Redis also has the short name `pass`.
fn has_password(text: &str) -> bool {
    misplaced_password::is_in(text) || text.to_ascii_lowercase().contains("pass=")
}

/// Whether the last parameter, if there is one, is a Lettuce setting and not a password.
fn ends_with_a_setting(url: &Url) -> bool {
    let last = url.query_pairs().last();
    last.is_none_or(|(name, _)| {
        let settings = ["clientName", "database", "timeout", "verifyPeer"];
        settings
            .iter()
            .any(|known| name.eq_ignore_ascii_case(known))
    })
}

/// The settings in a URL, except for the first host. An empty value counts as missing.
#[derive(Default)]
struct Parameters {
    username: Option<String>,
    password: Option<String>,
    /// Whether the credentials before a host have no colon, as in `redis://word@host`.
    has_single_word: bool,
    database: Option<String>,
    protocol: Option<String>,
    allow_eviction: Option<String>,
    recovery_pause: Option<String>,
    /// The name under which the sentinels monitor the primary.
    primary: Option<String>,
    sentinel_username: Option<String>,
    sentinel_password: Option<String>,
    tls_files: FileParameters,
    /// Hosts from the query parameters.
    hosts: Vec<String>,
    /// The position of the first unknown parameter, and what to write instead.
    unknown: Option<(usize, &'static str)>,
}

impl Parameters {
    /// Adds the settings of one URL. `credentials` is the part before the host.
    fn add(&mut self, url: &Url, credentials: &str, kind: Kind) -> Result<(), BackendError> {
        let (username, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        self.has_single_word |= !credentials.is_empty() && !credentials.contains(':');
        set(&mut self.username, "user", decode(username)?)?;
        set(&mut self.password, "password", decode(password)?)?;
        if kind != Kind::Unix {
            let mut database = url.path().trim_matches('/');
            let (first, rest) = database.split_once('/').unwrap_or((database, ""));
            // Python libraries write `/mymaster/0`.
            if kind == Kind::Sentinel && first.parse::<u32>().is_err() {
                set(&mut self.primary, "name of the primary", decode(first)?)?;
                database = rest;
            }
            set(&mut self.database, "database", database.to_owned())?;
        }
        match url.fragment() {
            // Lettuce puts the primary's name in the fragment. After a parameter that is not
            // Lettuce's, the fragment may be the end of a password instead.
            Some(name) if kind == Kind::Sentinel && ends_with_a_setting(url) => {
                set(&mut self.primary, "name of the primary", decode(name)?)?;
            }
            // With this fragment, redis-rs accepts any certificate.
            Some("insecure") => {
                return Err(invalid_url(
                    "`#insecure` is not supported, because the server's certificate is always \
                     verified: name the file of the server's CA, or of its own certificate, as in \
                     rediss://host:6379?cacert=FILE",
                ));
            }
            Some(_) => {
                return Err(invalid_url(
                    "`#` is not allowed here: in a password, write `%23`, such as \
                     redis://:pass%23word@host; to name a Sentinel primary, write \
                     `?sentinelServiceName=NAME`",
                ));
            }
            None => {}
        }
        for (index, (name, value)) in url.query_pairs().enumerate() {
            let value = value.into_owned();
            // Other libraries write `sentinelUsername` or `sentinel_username`.
            let (slot, what) = match &*name.to_ascii_lowercase().replace('_', "") {
                "db" | "database" | "virtualhost" => (&mut self.database, "database"),
                "user" | "username" => (&mut self.username, "user"),
                "pass" | "password" => (&mut self.password, "password"),
                "protocol" => (&mut self.protocol, "protocol"),
                "alloweviction" => (&mut self.allow_eviction, "parameter `allow_eviction`"),
                "recoverypause" => (&mut self.recovery_pause, "parameter `recovery_pause`"),
                "node" | "addr" if value.contains('=') => return Err(invalid_url(SETTING_AS_HOST)),
                "node" | "addr" => {
                    self.hosts.extend(value.split(',').map(str::to_owned));
                    continue;
                }
                "sentinelservicename"
                | "servicename"
                | "service"
                | "sentinelmasterid"
                | "mastername" => (&mut self.primary, "name of the primary"),
                "sentinelusername" => (&mut self.sentinel_username, "user of the sentinels"),
                "sentinelpassword" => (&mut self.sentinel_password, "password of the sentinels"),
                name => {
                    let Some(path) = self.tls_files.slot(name) else {
                        if let Some(advice) = foreign_parameters::objection(name, &value) {
                            self.unknown
                                .get_or_insert((index.saturating_add(1), advice));
                        }
                        continue;
                    };
                    (path, "path of a certificate or a key")
                }
            };
            set(slot, what, value)?;
        }
        Ok(())
    }

    /// Rejects parameters that are unknown, or that require another kind of URL.
    fn check(&self, kind: Kind) -> Result<(), BackendError> {
        let for_sentinels = [
            &self.primary,
            &self.sentinel_username,
            &self.sentinel_password,
        ];
        if kind != Kind::Sentinel && for_sentinels.iter().any(|value| value.is_some()) {
            return Err(invalid_url(
                "Sentinel parameters need a Sentinel scheme: write \
                 redis-sentinel://host:26379?sentinelServiceName=NAME",
            ));
        }
        // The error has no name: after an unescaped `&`, a part of a password looks like one.
        if let Some((position, advice)) = self.unknown {
            return Err(invalid_url(format_args!(
                "it has an unknown parameter at position {position}: {advice}"
            )));
        }
        Ok(())
    }
}

/// Stores the value of a parameter that has several spellings. Fails if two values conflict.
fn set(slot: &mut Option<String>, what: &str, value: String) -> Result<(), BackendError> {
    if slot
        .as_ref()
        .is_some_and(|old| !value.is_empty() && *old != value)
    {
        return Err(invalid_url(format_args!(
            "it has two values for the {what}: write redis://user:password@host:6379/1"
        )));
    }
    if !value.is_empty() {
        *slot = Some(value);
    }
    Ok(())
}

fn decode(text: &str) -> Result<String, BackendError> {
    let text = percent_decode_str(text).decode_utf8().map(Cow::into_owned);
    text.map_err(|_| {
        invalid_url(
            "user and password must be UTF-8. Write `%25` for `%`, such as redis://:100%25@host",
        )
    })
}

/// Describes the part of a URL that the parser rejected.
fn wrong_part(error: ParseError) -> &'static str {
    match error {
        ParseError::InvalidPort => {
            "the port must be a number from 0 to 65535: write redis://host:6379"
        }
        ParseError::EmptyHost => "the host is missing: write redis://host:6379",
        ParseError::InvalidIpv6Address => "the IPv6 address is invalid: write redis://[::1]:6379",
        _ => "the host has a character that is not allowed: write redis://host:6379",
    }
}

fn tcp_address(url: &Url, default_port: u16) -> Result<Address, BackendError> {
    let host = match url.host() {
        // The host may contain an escaped `@`, and the text before that may be a password.
        Some(Host::Domain(name)) if name.contains('%') => {
            return Err(invalid_url(wrong_part(ParseError::InvalidDomainCharacter)));
        }
        Some(Host::Domain(name)) => name.to_owned(),
        Some(Host::Ipv4(address)) => address.to_string(),
        Some(Host::Ipv6(address)) => address.to_string(),
        None => return Err(invalid_url(wrong_part(ParseError::EmptyHost))),
    };
    Ok(Address::Tcp(host, url.port().unwrap_or(default_port)))
}

#[cfg(unix)]
fn unix_address(url: &Url) -> Result<Address, BackendError> {
    let path = url.to_file_path();
    path.map(Address::Unix).map_err(|()| {
        invalid_url("the path of the socket is missing: write redis+unix:///run/redis.sock")
    })
}

#[cfg(not(unix))]
fn unix_address(_: &Url) -> Result<Address, BackendError> {
    Err(invalid_url("this system has no Unix sockets"))
}

#[cfg(test)]
mod tests;
