//! Reads a URL with the driver's parser, and removes the settings that would weaken a lock.
//!
//! The driver's errors are omitted, because they quote parts of the URL.

use std::fmt;

use lock_core::backend::BackendError;
use lock_core::backend::BackendErrorCause::{self, Permission};
use lock_core::backend::kit::{
    HostPort, UrlParts, invalid_url, misplaced_password, read_credentials_file,
};
use lock_core::backend::plaintext_password::is_local;
use mongodb::options::{ConnectionString, HostInfo, ServerAddress, Tls};

/// The name of the database and of the collection, unless the URL has others.
const DEFAULT_NAME: &str = "fencelock";

/// A parsed URL. `Display` omits the user and the options.
pub(crate) struct Url {
    pub(crate) settings: ConnectionString,
    pub(crate) database: String,
    pub(crate) collection: String,
    /// The `authSource` of the URL, which the driver only keeps if the URL has a user.
    pub(crate) login_database: Option<String>,
}

impl Url {
    pub(crate) fn parse(url: &str) -> Result<Self, BackendError> {
        let url = url.trim();
        let parts = UrlParts::split(url);
        if misplaced_password::is_in_address(parts) || parts.parameters().any(hides_password) {
            return Err(misplaced_password::error(
                "write mongodb://user:password@host:27017/database",
            ));
        }
        parts.login()?;
        // The driver rejects such a `%` too, but panics if a non-ASCII character follows it.
        let is_escape = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
        let credentials = parts.credentials.unwrap_or_default();
        if !credentials.split('%').skip(1).all(is_escape) {
            return Err(invalid_url("write % in a user or a password as %25"));
        }
        let start = url.split_once('?').map_or(url, |(start, _)| start);
        let start = format!("{start}{}", if parts.path.is_empty() { "/" } else { "" });
        let (mut collection, mut login_database) = (DEFAULT_NAME.to_owned(), None);
        let mut options = Vec::new();
        for (name, value) in parts.parameters() {
            match name.to_ascii_lowercase().as_str() {
                "collection" => collection = UrlParts::decode(value)?,
                option if is_overridden(option) => {}
                option => {
                    if option == "authsource" {
                        login_database = Some(UrlParts::decode(value)?);
                    }
                    options.push(format!("{name}={value}"));
                }
            }
        }
        let settings = ConnectionString::parse(format!("{start}?{}", options.join("&")));
        let settings = settings.map_err(|_| refusal(&start, parts))?;
        let database = settings.default_database.as_deref();
        let url = Self {
            database: database.unwrap_or(DEFAULT_NAME).to_owned(),
            collection,
            login_database,
            settings,
        };
        url.check().map_err(invalid_url)?;
        Ok(url)
    }

    fn check(&self) -> Result<(), &'static str> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
        if self.collection.is_empty() || !self.collection.chars().all(is_allowed) {
            return Err(
                "the name of the collection must consist of ASCII letters, digits, `_` and `-`",
            );
        }
        // `local` is not replicated, and none of them has change streams.
        if matches!(self.database.as_str(), "admin" | "config" | "local") {
            return Err(
                "the databases admin, config and local cannot keep locks: name another database, \
                 and add authSource=admin if the user is defined in admin",
            );
        }
        match &self.settings.tls {
            Some(Tls::Enabled(tls)) if tls.allow_invalid_certificates == Some(true) => {
                Err("certificate verification cannot be turned off: name the CA in tlsCAFile")
            }
            _ => Ok(()),
        }
    }

    /// Adds advice to a permission error. Atlas prints URLs without a database, and its users have
    /// a role on a database other than our default.
    pub(crate) fn explain(&self, error: BackendError) -> BackendError {
        if error.known_cause() != Some(Permission) || self.settings.default_database.is_some() {
            return error;
        }
        error.with_advice(format!(
            "the URL names no database, so `{DEFAULT_NAME}` is used. Name one on which the user \
             has the role readWrite"
        ))
    }

    /// Checks the TLS files first, because the driver would read a file of any size.
    pub(crate) fn check_files(&self) -> Result<(), BackendError> {
        let Some(Tls::Enabled(tls)) = &self.settings.tls else {
            return Ok(());
        };
        for (option, path) in [
            ("tlsCAFile", &tls.ca_file_path),
            ("tlsCertificateKeyFile", &tls.cert_key_file_path),
        ] {
            if let Some(Err(error)) = path.as_ref().map(read_credentials_file) {
                let error = BackendError::permanent(format!("cannot read {option}: {error}"));
                return Err(error
                    .with_advice("name a readable PEM file")
                    .with_cause(BackendErrorCause::Tls));
            }
        }
        Ok(())
    }

    pub(crate) fn has_tls(&self) -> bool {
        match &self.settings.tls {
            Some(tls) => matches!(tls, Tls::Enabled(_)),
            None => matches!(self.settings.host_info, HostInfo::DnsRecord(_)),
        }
    }

    /// The hosts that are not on this machine.
    pub(crate) fn remote_hosts(&self) -> Vec<String> {
        let is_remote = |it: &&_| matches!(it, ServerAddress::Tcp { host, .. } if !is_local(host));
        match &self.settings.host_info {
            HostInfo::HostIdentifiers(hosts) => {
                hosts.iter().filter(is_remote).map(address).collect()
            }
            _ => self.hosts(),
        }
    }

    fn hosts(&self) -> Vec<String> {
        match &self.settings.host_info {
            HostInfo::HostIdentifiers(hosts) => hosts.iter().map(address).collect(),
            HostInfo::DnsRecord(name) => vec![name.clone()],
            _ => Vec::new(),
        }
    }
}

/// Formats an address. The driver would print an IPv6 address without its brackets.
pub(crate) fn address(server: &ServerAddress) -> String {
    let ServerAddress::Tcp { host, port } = server else {
        return server.to_string();
    };
    let (host, port) = (host.clone(), port.unwrap_or(27017));
    HostPort { host, port }.to_string()
}

/// Whether the backend ignores this option. Each command has its own write concern and read
/// concern, and goes to the primary. An application's pool size does not suit the backend's client.
/// The driver would reject the last five options.
fn is_overridden(option: &str) -> bool {
    const OPTIONS: &str = "w journal wtimeoutms readconcernlevel readpreference readpreferencetags \
                           maxstalenessseconds minpoolsize maxpoolsize maxconnecting \
                           sockettimeoutms timeoutms compressors zlibcompressionlevel \
                           uuidrepresentation";
    OPTIONS.split(' ').any(|it| it == option)
}

/// Whether the value of an option contains a password, although it is not meant for a secret.
fn hides_password((name, value): (&str, &str)) -> bool {
    let name = name.to_ascii_lowercase();
    let is_secret = name.ends_with("password") || name == "authmechanismproperties";
    !is_secret && misplaced_password::is_in(value)
}

/// Finds the part that the driver rejects. It names an option only by its position, because a
/// password may be in the wrong place.
fn refusal(start: &str, parts: UrlParts<'_>) -> BackendError {
    if ConnectionString::parse(start).is_err() {
        return invalid_url(
            "write mongodb://user:password@host:27017,host:27017/database, or mongodb+srv:// with \
             one host and no port, and percent-encode the user and the password",
        );
    }
    let is_refused = |(name, value): (&str, &str)| {
        let is_ours = name == "collection" || is_overridden(&name.to_ascii_lowercase());
        !is_ours && ConnectionString::parse(format!("{start}?{name}={value}")).is_err()
    };
    match parts
        .parameters()
        .zip(1_usize..)
        .find(|(it, _)| is_refused(*it))
    {
        Some((_, number)) => invalid_url(format!(
            "the MongoDB driver rejects option number {number}: correct or remove it"
        )),
        None => invalid_url("its options are repeated, or contradict each other"),
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (hosts, database) = (self.hosts().join(","), &self.database);
        write!(f, "mongodb://{hosts}/{database}.{}", self.collection)
    }
}
