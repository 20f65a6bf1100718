//! One server: its address, and how to connect to it.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::kit::{
    CredentialsSource, LoginPauses, LoginTimeout, RecoveryPause, Resolver,
};
use lock_core::backend::plaintext_password::is_local;

use crate::connect::server_url::TlsFiles;
use crate::connect::settings::Settings;
use crate::driver::Client;
use crate::errors::failure::{Failure, FailureKind};

/// The advice in a warning about a password that is sent without encryption.
pub(crate) const ENCRYPTION: &str = "use a rediss:// URL";

/// One server, and how to connect to it.
///
/// It contains a password, so `Debug` prints only the address.
#[derive(Clone)]
pub struct Endpoint {
    /// The address of the server.
    pub address: Address,
    /// The host name that resolved to `address`. The server's certificate is verified against it.
    pub host_name: Option<String>,
    /// The configured host names of the cluster nodes or sentinels. If a server is announced by its
    /// IP address, its certificate may be issued for one of these names instead.
    pub certificate_names: Vec<String>,
    /// Resolves host names.
    pub resolver: Resolver,
    /// The user, if it is not the default one.
    pub username: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// A callback that returns the user and password for each new connection. It overrides
    /// `username` and `password`.
    pub credentials: Option<CredentialsSource>,
    /// The number of the database.
    pub database: u32,
    /// The protocol to speak.
    pub protocol: Protocol,
    /// Whether to try RESP2 if the server rejects RESP3.
    pub may_fall_back: bool,
    /// Whether the connection uses RESP2 because the server has closed one that tried RESP3.
    pub has_closed_on_hello: bool,
    /// Whether the URL accepts a server that may evict locks.
    pub allow_eviction: bool,
    /// The recovery pause. `None` for a URL that does not set it.
    pub recovery_pause: Option<RecoveryPause>,
    /// Whether the backend sends native commands instead of scripts.
    pub is_native: bool,
    /// Whether the connection is encrypted.
    pub tls: bool,
    /// The certificate files in the URL. `None` without TLS, and for the application's client.
    pub tls_files: Option<Arc<TlsFiles>>,
    /// How long connecting may take.
    pub connect_timeout: Duration,
    /// How long a login may take. The limit grows after a login has timed out, unless the user has
    /// set a connect timeout.
    pub login_timeout: LoginTimeout,
    /// The backoff before the next login, after a login has failed because of a configuration
    /// error.
    pub login_pauses: LoginPauses,
    /// How long a request waits for a connection that is being opened.
    pub connection_wait: Duration,
    /// How long a reply may take.
    pub response_timeout: Duration,
    /// How long the reply of a sentinel may take.
    pub probe_timeout: Duration,
    /// The maximum number of concurrent subscriptions of the backend.
    pub max_subscriptions: usize,
    /// The client library, with its own settings.
    pub client: Arc<dyn Client>,
}

/// The address of a server.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Address {
    /// Host, without the brackets of an IPv6 address, and port.
    Tcp(String, u16),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

/// The version of the Redis protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Supported by every server.
    Resp2,
    /// Redis 6 and later.
    Resp3,
}

impl Address {
    /// The host, unless it is an IP address.
    pub(crate) fn host_name(&self) -> Option<&str> {
        match self {
            Self::Tcp(host, _) if host.parse::<IpAddr>().is_err() => Some(host),
            _ => None,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.address)
    }
}

impl Endpoint {
    /// Creates an endpoint for database 0 over RESP3, without TLS and without a password.
    #[must_use]
    pub fn new(address: Address, settings: &Settings) -> Self {
        Self {
            address,
            host_name: None,
            certificate_names: Vec::new(),
            resolver: settings.resolver.clone(),
            username: None,
            password: None,
            credentials: settings.credentials.clone(),
            database: 0,
            protocol: Protocol::Resp3,
            may_fall_back: false,
            has_closed_on_hello: false,
            allow_eviction: false,
            recovery_pause: None,
            is_native: settings.is_native,
            tls: false,
            tls_files: None,
            connect_timeout: settings.connect_timeout,
            login_timeout: settings.login_timeout(),
            login_pauses: LoginPauses::default(),
            connection_wait: settings.connection_wait,
            response_timeout: settings.response_timeout,
            probe_timeout: settings.probe_timeout,
            max_subscriptions: settings.max_subscriptions,
            client: Arc::clone(&settings.client),
        }
    }

    /// The same settings for another server.
    pub(crate) fn at(&self, address: Address) -> Self {
        Self {
            address,
            ..self.clone()
        }
    }

    /// Returns a copy with a resolved `address` of the host `name`. If this endpoint is already the
    /// result of a lookup, it keeps its host name.
    pub(crate) fn resolved(&self, name: &str, address: SocketAddr) -> Self {
        let name = self.host_name.as_deref().unwrap_or(name);
        let mut resolved = self.at(Address::Tcp(address.ip().to_string(), address.port()));
        resolved.host_name = Some(name.to_owned());
        if self.address.host_name().is_some() {
            // A server with a name of its own needs a certificate for that name.
            resolved.certificate_names.clear();
        }
        resolved
    }

    /// Returns a copy for a login that starts now, with fresh credentials from the application and
    /// the current timeout.
    pub(crate) async fn authenticated(&self) -> Result<Self, Failure> {
        let mut endpoint = self.clone();
        if let Some(credentials) = &self.credentials {
            let not_sent =
                |error: BackendError| Failure::new(FailureKind::NotSent, error.to_string());
            let (username, password) = credentials.ask().await.map_err(not_sent)?;
            if !username.is_empty() {
                endpoint.username = Some(username);
            }
            endpoint.password = Some(password);
        }
        endpoint.connect_timeout = self.login_timeout.get();
        Ok(endpoint)
    }

    /// How long the application may take to return credentials.
    pub(crate) const fn credentials_timeout(&self) -> Duration {
        if self.credentials.is_some() {
            CredentialsSource::TIMEOUT
        } else {
            Duration::ZERO
        }
    }

    /// How long a request waits for the credentials and for a connection together.
    pub(crate) const fn request_wait(&self) -> Duration {
        self.connection_wait
            .saturating_add(self.credentials_timeout())
    }

    /// Returns a copy that uses RESP2, which every server supports.
    pub(crate) fn in_resp2(&self) -> Self {
        Self {
            protocol: Protocol::Resp2,
            may_fall_back: false,
            ..self.clone()
        }
    }

    /// The advice if the server does not respond to a login, as happens if only one side uses TLS.
    pub(crate) const fn scheme_advice(&self) -> &'static str {
        match self.address {
            Address::Unix(_) => "",
            Address::Tcp(..) if self.tls => {
                "if this port has no TLS, write redis:// instead of rediss://"
            }
            Address::Tcp(..) => "if this port requires TLS, write rediss:// instead of redis://",
        }
    }

    /// Whether a password goes over a network without encryption.
    pub(crate) fn sends_plaintext_password(&self) -> bool {
        let has_password = self.credentials.is_some()
            || self.password.as_ref().is_some_and(|word| !word.is_empty());
        has_password && !self.tls && !self.is_local()
    }

    /// Whether the server is on this machine.
    pub(crate) fn is_local(&self) -> bool {
        match &self.address {
            Address::Tcp(host, _) => is_local(host),
            Address::Unix(_) => true,
        }
    }
}
