//! The settings in a URL, as sqlx and other clients name them.

use std::fmt;

use lock_core::backend::kit::{HostPort, RecoveryPause, UrlParts, invalid_url, misplaced_password};
use lock_core::backend::{BackendError, plaintext_password};

/// The schemes, without the `jdbc:` before them and the `+driver` of SQLAlchemy after them.
const SCHEMES: [&str; 4] = ["mysql", "mariadb", "mysql2", "trilogy"];

const FORM: &str = "write mysql://user:password@host:3306/database";

/// The parameters for the pools, timeouts, character sets and caches of other clients.
const IGNORED: &str = "allowpublickeyretrieval autoreconnect cacheprepstmts characterencoding \
    charset collation connectionlimit connectiontimezone connecttimeout encoding \
    interpolateparams loc parsetime pool poolmax poolmin pooltimeout prefersocket readtimeout \
    reconnect rewritebatchedstatements servertimezone sockettimeout statementcachecapacity \
    timeout timezone useserverprepstmts useunicode writetimeout zerodatetimebehavior";

/// A parsed URL. It has no `Debug`, because of the password. `Display` prints the server.
pub(crate) struct Url {
    pub(crate) server: HostPort,
    pub(crate) socket: Option<String>,
    pub(crate) user: String,
    pub(crate) password: String,
    pub(crate) database: String,
    pub(crate) table: String,
    pub(crate) tls: Security,
    pub(crate) recovery_pause: RecoveryPause,
}

#[derive(Default)]
pub(crate) struct Security {
    pub(crate) mode: Mode,
    pub(crate) ca: Option<String>,
    pub(crate) cert: Option<String>,
    pub(crate) key: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Disabled,
    #[default]
    Preferred,
    Required,
    VerifyIdentity,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, BackendError> {
        let text = text.trim();
        let parts = UrlParts::split(text.trim_prefix("jdbc:"));
        let form = |why| invalid_url(format!("{why}: {FORM}"));
        let scheme = parts.scheme.split('+').next().unwrap_or_default();
        if !SCHEMES.contains(&&*scheme.to_ascii_lowercase()) || !parts.has_authority {
            return Err(form("it does not begin with a MySQL scheme"));
        }
        if misplaced_password::is_in_address(parts) {
            return Err(misplaced_password::error(FORM));
        }
        let (user, password) = parts.login()?;
        let server = match parts.hosts {
            "" => HostPort::parse("localhost", 3306),
            hosts if hosts.contains(',') => {
                return Err(form(
                    "it has several hosts, but locks need a single primary",
                ));
            }
            host => HostPort::parse(host, 3306),
        };
        let mut url = Self {
            server: server.ok_or_else(|| form("the host or the port is not valid"))?,
            socket: None,
            user: if user.is_empty() { "root".into() } else { user },
            password: password.unwrap_or_default(),
            database: UrlParts::decode(parts.path.strip_prefix('/').unwrap_or_default())?,
            table: "fencelock".into(),
            tls: Security::default(),
            recovery_pause: RecoveryPause::default(),
        };
        // If there are several TLS settings, the strictest wins.
        let mut strictest = None;
        let mut follows_password = false;
        for (name, value) in parts.parameters() {
            let mode = url.set(name, UrlParts::decode(value)?, follows_password)?;
            strictest = strictest.max(mode);
            follows_password |= normalized(name) == "password";
        }
        url.tls.mode = strictest.unwrap_or_default();
        if url.database.is_empty() {
            return Err(form("the database is missing"));
        }
        if url.user.contains('\0') || url.database.contains('\0') {
            return Err(form("the user or database name contains a NUL byte"));
        }
        if url.tls.cert.is_some() != url.tls.key.is_some() {
            return Err(invalid_url(
                "a client certificate needs ssl-cert and ssl-key; for the server's CA, write ssl-ca",
            ));
        }
        if url.socket.is_some() {
            url.tls.mode = Mode::Disabled;
        }
        Ok(url)
    }

    /// Applies a parameter. Returns the `ssl-mode` that it asks for, if any.
    fn set(
        &mut self,
        name: &str,
        value: String,
        follows_password: bool,
    ) -> Result<Option<Mode>, BackendError> {
        let is_word = |text: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
            text.len() <= 64 && text.chars().all(is_allowed)
        };
        let known = normalized(name);
        // After a `&` that was not escaped, the rest of a password looks like a parameter.
        let name = if follows_password {
            "after the password"
        } else if is_word(&known) && known.chars().all(char::is_alphabetic) {
            name
        } else {
            "with an invalid name"
        };
        match &*known {
            _ if value.is_empty() => return Err(invalid_url("a parameter has no value")),
            "password" => self.password = value,
            _ if misplaced_password::is_in(&value) => return Err(misplaced_password::error(FORM)),
            "table" if is_word(&value) => self.table = value,
            "table" => {
                return Err(invalid_url(
                    "a table name must have 1 to 64 ASCII letters, digits or _",
                ));
            }
            "recoverypause" => self.recovery_pause = value.parse()?,
            "user" => self.user = value,
            "socket" | "unixsocket" => self.socket = Some(value),
            "sslmode" => return mode(&value).map(Some),
            "sslca" => self.tls.ca = Some(value),
            "sslcert" => self.tls.cert = Some(value),
            "sslkey" => self.tls.key = Some(value),
            known if IGNORED.split(' ').any(|it| it == known) => {}
            known => {
                return foreign_mode(known, &value.to_ascii_lowercase())
                    .map_err(|why| invalid_url(format!("the parameter {name} {why}")));
            }
        }
        Ok(None)
    }

    pub(crate) fn is_local(&self) -> bool {
        self.socket.is_some() || plaintext_password::is_local(&self.server.host)
    }
}

fn mode(name: &str) -> Result<Mode, BackendError> {
    match &*name.to_ascii_lowercase().replace('-', "_") {
        "disabled" | "disable" => Ok(Mode::Disabled),
        "preferred" | "prefer" => Ok(Mode::Preferred),
        "required" | "require" | "verify_ca" => Ok(Mode::Required),
        "verify_identity" | "verify_full" => Ok(Mode::VerifyIdentity),
        _ => Err(invalid_url(
            "ssl-mode must be disabled, preferred, required, verify_ca or verify_identity",
        )),
    }
}

/// Parses the parameters that other clients use instead of `ssl-mode`.
fn foreign_mode(name: &str, value: &str) -> Result<Option<Mode>, &'static str> {
    match (name, value) {
        ("requiressl", "false") => Ok(None),
        ("usessl" | "ssl" | "tls", "false") => Ok(Some(Mode::Disabled)),
        ("tls", "preferred") => Ok(Some(Mode::Preferred)),
        ("usessl" | "verifyca" | "verifyservercertificate" | "sslverifycert", "true") => {
            Ok(Some(Mode::Required))
        }
        ("requiressl" | "ssl" | "tls" | "verifyidentity" | "sslverifyidentity", "true")
        | ("sslaccept", "strict")
        | ("ssl", r#"{"rejectunauthorized":true}"#) => Ok(Some(Mode::VerifyIdentity)),
        _ if name.contains("verify") || matches!(name, "ssl" | "tls" | "sslaccept") => Err(
            "has a value that is not supported: certificate verification cannot be turned off; \
             configure TLS with ssl-mode and ssl-ca",
        ),
        _ => Err(
            "is unknown: use table, socket, recovery_pause, ssl-mode, ssl-ca, ssl-cert and ssl-key",
        ),
    }
}

/// Clients write `ssl-mode`, `ssl_mode` or `sslMode`.
fn normalized(name: &str) -> String {
    name.replace(['-', '_'], "").to_ascii_lowercase()
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.socket {
            Some(path) => f.write_str(path),
            None => self.server.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_error_of_a_damaged_url_has_its_password() {
        let valid = "mariadb://app:hunter2@[::1]:1/shop?ssl-mode=REQUIRED&charset=utf8&table=t";
        assert_eq!(Url::parse(valid).unwrap().to_string(), "[::1]:1");
        for url in lock_testkit::seeded_mutations(valid) {
            match Url::parse(&url) {
                Ok(url) => assert!(!url.table.contains(['`', '\'', ' '])),
                Err(error) => assert!(!error.to_string().contains("hunter2")),
            }
        }
    }

    #[test]
    fn the_strictest_explicit_tls_mode_counts_in_any_order() {
        let spellings = [
            ("requireSSL=false", None),
            ("ssl-mode=DISABLED", Some(Mode::Disabled)),
            ("useSSL=false", Some(Mode::Disabled)),
            ("ssl=false", Some(Mode::Disabled)),
            ("tls=false", Some(Mode::Disabled)),
            ("ssl_mode=preferred", Some(Mode::Preferred)),
            ("tls=preferred", Some(Mode::Preferred)),
            ("sslmode=require", Some(Mode::Required)),
            ("useSSL=true", Some(Mode::Required)),
            ("sslMode=VERIFY_IDENTITY", Some(Mode::VerifyIdentity)),
            ("sslaccept=strict", Some(Mode::VerifyIdentity)),
        ];
        let mode = |query: &str| {
            Url::parse(&format!("mysql://db/shop?{query}"))
                .unwrap()
                .tls
                .mode
        };
        for first in spellings {
            for second in spellings {
                for third in spellings {
                    let query = [first.0, second.0, third.0].join("&");
                    let strictest = first.1.max(second.1).max(third.1);
                    assert!(mode(&query) == strictest.unwrap_or_default(), "{query}");
                    assert!(mode(&format!("socket=/s&{query}")) == Mode::Disabled);
                }
            }
        }
    }

    #[test]
    fn the_rest_of_a_password_is_not_named_as_a_parameter() {
        for url in [
            "mysql://db/shop?password=a&hunter=b",
            "mysql://app:1?hunter2=b",
        ] {
            let error = Url::parse(url).err().unwrap();
            assert!(!error.to_string().contains("hunter"), "{error}");
        }
    }
}
