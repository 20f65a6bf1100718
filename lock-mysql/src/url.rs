//! The settings in a URL, as sqlx names them.

use std::fmt;

use lock_core::BackendError;
use lock_core::backend::kit::{HostPort, UrlParts, invalid_url};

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

#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(crate) enum Mode {
    Disabled,
    #[default]
    Preferred,
    Required,
    VerifyIdentity,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, BackendError> {
        let parts = UrlParts::split(text.trim());
        let form = || invalid_url("write mysql://user:password@host:3306/database");
        let (user, password) = parts.login()?;
        let host = if parts.hosts.is_empty() {
            "localhost"
        } else {
            parts.hosts
        };
        let mut url = Self {
            server: HostPort::parse(host, 3306).ok_or_else(form)?,
            socket: None,
            user: if user.is_empty() { "root".into() } else { user },
            password: password.unwrap_or_default(),
            database: UrlParts::decode(parts.path.strip_prefix('/').ok_or_else(form)?)?,
            table: "fencelock".into(),
            tls: Security::default(),
        };
        let is_mysql = matches!(&*parts.scheme.to_ascii_lowercase(), "mysql" | "mariadb");
        let has_nul = url.user.contains('\0') || url.database.contains('\0');
        if !is_mysql || !parts.has_authority || url.database.is_empty() || has_nul {
            return Err(form());
        }
        for (name, value) in parts.parameters() {
            url.set(&name.replace('-', ""), UrlParts::decode(value)?)?;
        }
        if url.tls.cert.is_some() != url.tls.key.is_some() {
            return Err(invalid_url(
                "a client certificate needs ssl-cert and ssl-key",
            ));
        }
        if url.socket.is_some() {
            url.tls.mode = Mode::Disabled;
        }
        Ok(url)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), BackendError> {
        let is_name = value
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_');
        match name {
            _ if value.is_empty() => return Err(invalid_url("a parameter has no value")),
            "table" if is_name && value.len() <= 64 => self.table = value,
            "table" => {
                return Err(invalid_url(
                    "a table has up to 64 ASCII letters, digits and _",
                ));
            }
            "socket" => self.socket = Some(value),
            "sslmode" => self.tls.mode = mode(&value)?,
            "sslca" => self.tls.ca = Some(value),
            "sslcert" => self.tls.cert = Some(value),
            "sslkey" => self.tls.key = Some(value),
            "charset" | "collation" | "statementcachecapacity" | "timezone" => {}
            _ => {
                let names = "table, socket, ssl-mode, ssl-ca, ssl-cert and ssl-key";
                return Err(invalid_url(format!("the parameters are {names}")));
            }
        }
        Ok(())
    }

    pub(crate) fn is_local(&self) -> bool {
        let host = &self.server.host;
        let is_loopback = host
            .parse()
            .is_ok_and(|it: std::net::IpAddr| it.is_loopback());
        self.socket.is_some() || host == "localhost" || is_loopback
    }
}

fn mode(name: &str) -> Result<Mode, BackendError> {
    match &*name.to_ascii_lowercase() {
        "disabled" => Ok(Mode::Disabled),
        "preferred" => Ok(Mode::Preferred),
        "required" | "verify_ca" => Ok(Mode::Required),
        "verify_identity" => Ok(Mode::VerifyIdentity),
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
