//! How to connect, for every server of a backend.

use std::time::Duration;

use lock_core::backend::kit::{CredentialsSource, LoginTimeout, Resolver};

/// How long opening a connection may take, unless the builder says otherwise. This is enough at a
/// round trip of 400 ms, also with TLS and behind Sentinel. After a timeout, this limit grows
/// by half, up to 40 s.
pub const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request waits for a connection, unless the builder sets a connect timeout. The wait
/// ends before the operation timeout, so that the error can say that nothing was sent.
pub const DEFAULT_CONNECTION_WAIT: Duration = Duration::from_secs(1);

/// How long a reply may take, unless the builder says otherwise. This is the longest timeout that
/// `lock-core` gives an operation by default, on a slow server.
pub const DEFAULT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a reply may take if no operation timeout can end the wait, unless the builder sets a
/// response timeout: that of a sentinel, or one over the connection of an application's fred
/// client.
pub const DEFAULT_PROBE_TIMEOUT: Duration = Duration::from_millis(1900);

/// How many subscriptions a backend may have at once, unless the builder says otherwise.
pub const DEFAULT_SUBSCRIPTIONS_AT_MOST: usize = 10_000;

/// How long a connection can be idle before TCP checks it, so that firewalls between client and
/// server do not forget it.
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// How to connect, for every server of a backend. `S` is what the client library needs besides.
#[derive(Debug, Clone)]
pub struct Settings<S> {
    /// How long opening a connection may take.
    pub connect_timeout: Duration,
    /// How long a request waits for a connection that is being opened.
    pub connection_wait: Duration,
    /// How long a reply may take.
    pub response_timeout: Duration,
    /// See [`DEFAULT_PROBE_TIMEOUT`].
    pub probe_timeout: Duration,
    /// How many subscriptions there may be at once.
    pub max_subscriptions: usize,
    /// Looks up the names of servers.
    pub resolver: Resolver,
    /// Returns user and password for each new connection.
    pub credentials: Option<CredentialsSource>,
    /// The client library's own settings.
    pub library: S,
}

impl<S> Settings<S> {
    /// The time limit of logins. Only a connect timeout of the builder makes a request wait for the
    /// whole login, and such a limit is fixed.
    pub(crate) fn login_timeout(&self) -> LoginTimeout {
        if self.connection_wait < self.connect_timeout {
            LoginTimeout::growing(self.connect_timeout)
        } else {
            LoginTimeout::fixed(self.connect_timeout)
        }
    }
}

impl<S: Default> Default for Settings<S> {
    fn default() -> Self {
        Self {
            connect_timeout: DEFAULT_CONNECT_TIMEOUT,
            connection_wait: DEFAULT_CONNECTION_WAIT,
            response_timeout: DEFAULT_RESPONSE_TIMEOUT,
            probe_timeout: DEFAULT_PROBE_TIMEOUT,
            max_subscriptions: DEFAULT_SUBSCRIPTIONS_AT_MOST,
            resolver: Resolver::default(),
            credentials: None,
            library: S::default(),
        }
    }
}
