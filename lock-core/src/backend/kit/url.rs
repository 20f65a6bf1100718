//! Splits the URL of a store. Errors never quote any part of it, because a password may be in the
//! wrong place.

use std::fmt::{self, Display};
use std::net::Ipv6Addr;

use percent_encoding::percent_decode_str;

use crate::types::error::{BackendError, BackendErrorKind};

/// The parts of `scheme://credentials@hosts/path?query`, as they were written. A missing part is
/// empty. `Debug` prints none of them.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct UrlParts<'a> {
    /// The text before the first colon.
    pub scheme: &'a str,
    /// Whether `//` follows that colon.
    pub has_authority: bool,
    /// The text before the last `@` of the authority.
    pub credentials: Option<&'a str>,
    /// The rest of the authority.
    pub hosts: &'a str,
    /// The path, with its leading slash.
    pub path: &'a str,
    /// The text after the first `?`.
    pub query: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Splits any text. A `#` has no special meaning.
    #[must_use]
    pub fn split(url: &'a str) -> Self {
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let (scheme, rest) = url.split_once(':').unwrap_or(("", url));
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
            None => ("", rest),
        };
        let (credentials, hosts) = authority.rsplit_once('@').unzip();
        let (hosts, has_authority) = (hosts.unwrap_or(authority), rest.starts_with("//"));
        Self {
            scheme,
            has_authority,
            credentials,
            hosts,
            path,
            query,
        }
    }

    /// The name and the encoded value of each parameter.
    pub fn parameters(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.query.split('&').filter(|it| !it.is_empty());
        all.map(|it| it.split_once('=').unwrap_or((it, "")))
    }

    /// The decoded user and password.
    ///
    /// # Errors
    ///
    /// If the user or the password is not UTF-8, or if the password may contain an unencoded `/`,
    /// `?` or `#`, which ends the authority of a URL.
    pub fn login(self) -> Result<(String, Option<String>), BackendError> {
        let credentials = self.credentials.unwrap_or("");
        let rest = [self.hosts, self.path, self.query];
        if credentials.contains('#') || rest.iter().any(|it| it.contains(['#', '@'])) {
            return Err(invalid_url(
                "write / ? # in a password as %2F %3F %23, and @ after the hosts as %40",
            ));
        }
        let (user, password) = credentials.split_once(':').unzip();
        Ok((
            Self::decode(user.unwrap_or(credentials))?,
            password.map(Self::decode).transpose()?,
        ))
    }

    /// Removes the percent-encoding of a part.
    ///
    /// # Errors
    ///
    /// If the result is not UTF-8.
    pub fn decode(text: &str) -> Result<String, BackendError> {
        let decoded = percent_decode_str(text).decode_utf8();
        Ok(decoded.map_err(|_| invalid_url("it is not UTF-8"))?.into())
    }
}

impl fmt::Debug for UrlParts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UrlParts").finish_non_exhaustive()
    }
}

/// Creates the error for an invalid URL, with the explanation `why`.
pub fn invalid_url(why: impl Display) -> BackendError {
    BackendError::new(BackendErrorKind::Invalid, format!("invalid URL: {why}"))
}

/// A host name or an IP address, and a port. It displays as in a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// The host name or address, in lower case and without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl HostPort {
    /// Parses `host`, `host:port` or `[::1]:port`.
    #[must_use]
    pub fn parse(text: &str, default_port: u16) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok()?),
            _ => (text, default_port),
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok().then_some(address),
            None => (!host.is_empty() && host.chars().all(is_allowed)).then_some(host),
        };
        let host = host?.to_ascii_lowercase();
        (port > 0).then_some(Self { host, port })
    }
}

impl Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
