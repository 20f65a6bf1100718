//! How to connect, for every server of a backend.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::kit::{CredentialsSource, LoginTimeout, Resolver};

use crate::driver::Client;

/// The default timeout for opening a connection. It is enough at a round-trip time of 400 ms, even
/// with TLS and Sentinel. After each timeout, this limit grows by half, up to 40 s.
pub const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request waits for a connection, unless the builder sets a connect timeout. This is
/// shorter than the timeout of the whole lock operation, so that the request fails with an error
/// that says it was never sent, instead of with an unknown outcome.
const DEFAULT_CONNECTION_WAIT: Duration = Duration::from_secs(1);

/// The default timeout for a reply from the server.
///
/// `lock-core` has its own timeout for each lock operation, and by default raises it to at most 10
/// s while the server is slow. This constant is just as long, so that the backend does not give up
/// on a reply while `lock-core` still waits for it.
pub const DEFAULT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The default timeout for a reply from a sentinel. The timeout of a lock operation does not apply
/// to these replies. Setting a response timeout in the builder overrides this default.
const DEFAULT_PROBE_TIMEOUT: Duration = Duration::from_millis(1900);

/// The default maximum number of concurrent subscriptions of a backend.
pub const DEFAULT_SUBSCRIPTIONS_AT_MOST: usize = 10_000;

/// How long a connection may be idle before TCP sends keepalive probes, so that firewalls between
/// client and server do not drop it.
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// How to connect, for every server of a backend.
#[derive(Clone)]
pub struct Settings {
    /// How long opening a connection may take.
    pub connect_timeout: Duration,
    /// How long a request waits for a connection that is being opened.
    pub connection_wait: Duration,
    /// How long a reply may take.
    pub response_timeout: Duration,
    /// How long the reply of a sentinel may take.
    pub probe_timeout: Duration,
    /// The maximum number of concurrent subscriptions.
    pub max_subscriptions: usize,
    /// Whether to send native commands instead of scripts.
    pub is_native: bool,
    /// Resolves the host names of servers.
    pub resolver: Resolver,
    /// A callback that returns the user and password for each new connection.
    pub credentials: Option<CredentialsSource>,
    /// The client library, with its own settings.
    pub client: Arc<dyn Client>,
}

impl Settings {
    /// Returns the default settings for `client`.
    #[must_use]
    pub fn new(client: Arc<dyn Client>) -> Self {
        Self {
            connect_timeout: DEFAULT_CONNECT_TIMEOUT,
            connection_wait: DEFAULT_CONNECTION_WAIT,
            response_timeout: DEFAULT_RESPONSE_TIMEOUT,
            probe_timeout: DEFAULT_PROBE_TIMEOUT,
            max_subscriptions: DEFAULT_SUBSCRIPTIONS_AT_MOST,
            is_native: false,
            resolver: Resolver::default(),
            credentials: None,
            client,
        }
    }

    /// Returns the login timeout. It is fixed if the builder set a connect timeout, which is the
    /// only case in which a request waits for the whole login. Otherwise it grows after timeouts.
    pub(crate) fn login_timeout(&self) -> LoginTimeout {
        if self.connection_wait < self.connect_timeout {
            LoginTimeout::growing(self.connect_timeout)
        } else {
            LoginTimeout::fixed(self.connect_timeout)
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("connect_timeout", &self.connect_timeout)
            .field("response_timeout", &self.response_timeout)
            .finish_non_exhaustive()
    }
}
