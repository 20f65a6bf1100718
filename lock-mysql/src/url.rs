//! The settings in a URL, as sqlx and other clients name them.

use std::fmt;

use lock_core::BackendError;
use lock_core::backend::kit::{HostPort, UrlParts, invalid_url};
use lock_core::backend::plaintext_password;

/// The schemes, without the `jdbc:` before them and the `+driver` of SQLAlchemy after them.
const SCHEMES: [&str; 4] = ["mysql", "mariadb", "mysql2", "trilogy"];

/// The parameters for the pools, timeouts, character sets and caches of other clients.
const IGNORED: &str = "allowpublickeyretrieval autoreconnect cacheprepstmts characterencoding \
    charset collation connectionlimit connectiontimezone connecttimeout encoding \
    interpolateparams loc parsetime pool poolmax poolmin pooltimeout prefersocket readtimeout \
    reconnect rewritebatchedstatements servertimezone sockettimeout statementcachecapacity \
    timeout timezone useserverprepstmts useunicode writetimeout zerodatetimebehavior";

/// It has no `Debug`, because of the password. It displays the server.
pub(crate) struct Url {
    pub(crate) server: HostPort,
    pub(crate) socket: Option<String>,
    pub(crate) user: String,
    pub(crate) password: String,
    pub(crate) database: String,
    pub(crate) table: String,
    pub(crate) tls: Security,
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
        let parts = UrlParts::split(text.strip_prefix("jdbc:").unwrap_or(text));
        let form = |why| {
            invalid_url(format!(
                "{why}: write mysql://user:password@host:3306/database"
            ))
        };
        let scheme = parts.scheme.split('+').next().unwrap_or_default();
        if !SCHEMES.contains(&&*scheme.to_ascii_lowercase()) || !parts.has_authority {
            return Err(form("the scheme is not that of MySQL"));
        }
        let (user, password) = parts.login()?;
        let server = match parts.hosts {
            "" => HostPort::parse("localhost", 3306),
            hosts if hosts.contains(',') => {
                return Err(form("it has several hosts, and locks need the one primary"));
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
        };
        // Of several settings for TLS, the strictest counts.
        let mut least = Mode::Disabled;
        for (name, value) in parts.parameters() {
            let demanded = url.set(name, UrlParts::decode(value)?)?;
            least = least.max(demanded);
        }
        url.tls.mode = url.tls.mode.max(least);
        if url.database.is_empty() {
            return Err(form("the database is missing"));
        }
        if url.user.contains('\0') || url.database.contains('\0') {
            return Err(form("the user or the database has a zero byte"));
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

    /// Applies a parameter. Returns the least `ssl-mode` that it demands.
    fn set(&mut self, name: &str, value: String) -> Result<Mode, BackendError> {
        let is_word = |text: &str, also| {
            text.len() <= 64
                && text
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || it == '_' || it == also)
        };
        let known = name.replace(['-', '_'], "").to_ascii_lowercase();
        let name = if is_word(name, '-') {
            name
        } else {
            "with an odd name"
        };
        match &*known {
            _ if value.is_empty() => return Err(invalid_url("a parameter has no value")),
            "table" if is_word(&value, '_') => self.table = value,
            "table" => {
                return Err(invalid_url(
                    "a table has up to 64 ASCII letters, digits and _",
                ));
            }
            "user" => self.user = value,
            "password" => self.password = value,
            "socket" | "unixsocket" => self.socket = Some(value),
            "sslmode" => self.tls.mode = mode(&value)?,
            "sslca" => self.tls.ca = Some(value),
            "sslcert" => self.tls.cert = Some(value),
            "sslkey" => self.tls.key = Some(value),
            known if IGNORED.split(' ').any(|it| it == known) => {}
            known => {
                return self
                    .set_foreign_tls(known, &value.to_ascii_lowercase())
                    .map_err(|why| invalid_url(format!("the parameter {name} {why}")));
            }
        }
        Ok(Mode::Disabled)
    }

    /// Applies what other clients write in place of `ssl-mode`.
    fn set_foreign_tls(&mut self, name: &str, value: &str) -> Result<Mode, &'static str> {
        Ok(match (name, value) {
            ("usessl" | "ssl" | "tls", "false") => {
                self.tls.mode = Mode::Disabled;
                Mode::Disabled
            }
            ("requiressl", "false") | ("tls", "preferred") => Mode::Disabled,
            ("usessl" | "verifyca" | "verifyservercertificate" | "sslverifycert", "true") => {
                Mode::Required
            }
            ("requiressl" | "ssl" | "tls" | "verifyidentity" | "sslverifyidentity", "true")
            | ("sslaccept", "strict")
            | ("ssl", r#"{"rejectunauthorized":true}"#) => Mode::VerifyIdentity,
            _ if name.contains("verify") || matches!(name, "ssl" | "tls" | "sslaccept") => {
                return Err(
                    "has a value that is not supported: a certificate is always checked, so use ssl-mode and ssl-ca",
                );
            }
            _ => {
                return Err(
                    "is unknown: use table, socket, ssl-mode, ssl-ca, ssl-cert and ssl-key",
                );
            }
        })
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
            "ssl-mode is disabled, preferred, required, verify_ca or verify_identity",
        )),
    }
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
        for url in lock_testkit::mutations(valid) {
            match Url::parse(&url) {
                Ok(url) => assert!(!url.table.contains(['`', '\'', ' '])),
                Err(error) => assert!(!error.to_string().contains("hunter2")),
            }
        }
    }
}
