//! A proxy between a client and a real Redis server. It loses, delays, holds or replaces the
//! requests and replies that the test selects, and forwards everything else.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::relay::{NewConnections, Relay};

mod link;
mod resp;
mod rule;
mod slots;

use rule::Rule;
pub use rule::{Action, Gate, Match, Matched, On};

/// A proxy in front of a Redis server, on its own port of 127.0.0.1.
///
/// A [`Match`] selects requests, and an [`Action`] says what happens to them. All connections close
/// when the proxy is dropped.
///
/// A client that has closed its sending side still gets the replies to its requests, unless they
/// are held or stalled. `MONITOR` and `CLIENT REPLY` are not supported.
///
/// ```
/// # #[cfg(unix)]
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::io::Result<()> {
/// use lock_testkit::proxy::{Action, Match, Proxy};
/// use lock_testkit::server::RedisServer;
/// use tokio::io::{AsyncReadExt, AsyncWriteExt};
/// use tokio::net::TcpStream;
///
/// # if !lock_testkit::server::Program::Redis.is_here() { return Ok(()); }
/// let server = RedisServer::start();
/// let proxy = Proxy::start(server.port()).await;
/// let counters = Match::command(["INCR", "DECR"]).key("n");
/// let met = proxy.on(counters).nth(2).action(Action::cut_after_forwarding());
///
/// let mut client = TcpStream::connect(proxy.address()).await?;
/// client.write_all(b"INCR n\r\nINCR other\r\nINCR n\r\n").await?;
/// let mut replies = String::new();
/// client.read_to_string(&mut replies).await?;
/// assert_eq!(replies, ":1\r\n:1\r\n", "the third reply is lost");
/// assert_eq!(server.cli(&["GET", "n"]).text(), "2", "the third request is not");
/// assert_eq!(met.count(), 2);
/// # Ok(())
/// # }
/// # #[cfg(not(unix))]
/// # fn main() {}
/// ```
pub struct Proxy {
    shared: Arc<Shared>,
    relay: Relay,
}

#[derive(Default)]
struct Shared {
    rules: Mutex<Vec<Rule>>,
    settings: Mutex<Settings>,
}

#[derive(Clone, Copy, Default)]
struct Settings {
    latency: Duration,
    slice: Option<usize>,
    loses_messages: bool,
}

impl Shared {
    fn rules(&self) -> MutexGuard<'_, Vec<Rule>> {
        self.rules.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The action for `request`. All rules count the request.
    fn decide(&self, request: &[Vec<u8>]) -> Action {
        let wanted: Vec<_> = self
            .rules()
            .iter()
            .filter_map(|rule| rule.apply(request))
            .collect();
        wanted.into_iter().next().unwrap_or_else(Action::pass)
    }
}

impl Proxy {
    /// Starts a proxy for the server at `port` of 127.0.0.1. The server need not run yet.
    ///
    /// # Panics
    ///
    /// If no port is free.
    pub async fn start(port: u16) -> Self {
        Self::start_to((Ipv4Addr::LOCALHOST, port).into()).await
    }

    /// Starts a proxy for the server at `address`. While there is no server, the connections of
    /// clients close immediately.
    ///
    /// # Panics
    ///
    /// If no port is free.
    #[allow(
        clippy::unused_async,
        reason = "it needs a tokio runtime, like the other async methods"
    )]
    pub async fn start_to(address: SocketAddr) -> Self {
        let shared = Arc::new(Shared::default());
        Self {
            shared: Arc::clone(&shared),
            relay: Relay::start(address, move |client, server, link| {
                link::serve(shared, client, server, link)
            }),
        }
    }

    /// The address that clients connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.relay.address
    }

    /// The port on 127.0.0.1 that clients connect to.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.relay.address.port()
    }

    /// The URL for clients without a password.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}", self.relay.address)
    }

    /// Starts a rule for these requests. It applies to requests from now on.
    pub const fn on(&self, requests: Match) -> On<'_> {
        On {
            proxy: self,
            requests,
            first: 1,
            last: 1,
        }
    }

    /// Removes all rules. Actions that have begun continue: a gate stays closed, and a stalled
    /// direction stays stalled.
    pub fn clear(&self) {
        self.shared.rules().clear();
    }

    /// Delays everything by `each_way` in each direction, from now on.
    pub fn set_latency(&self, each_way: Duration) {
        self.shared.settings().latency = each_way;
    }

    /// Writes everything in pieces of `bytes` bytes, from now on. 0 turns this off.
    pub fn slice(&self, bytes: usize) {
        self.shared.settings().slice = (bytes > 0).then_some(bytes);
    }

    /// Sets whether pub/sub messages are lost. Confirmations and other replies still arrive.
    pub fn lose_messages(&self, lose: bool) {
        self.shared.settings().loses_messages = lose;
    }

    /// Freezes all current connections. They stay open, but nothing passes any more, not even a
    /// close.
    pub fn blackhole(&self) {
        self.relay.silence();
    }

    /// Resets all current connections, including frozen ones.
    pub fn reset_all(&self) {
        self.relay.cut();
    }

    /// Refuses new connections from now on, like a closed port.
    ///
    /// # Panics
    ///
    /// If the proxy's runtime has ended.
    pub async fn refuse_new(&self) {
        self.relay.admit(NewConnections::Refused).await;
    }

    /// Accepts new connections from now on, but never responds on them.
    ///
    /// # Panics
    ///
    /// As [`serve_new`](Self::serve_new).
    pub async fn ignore_new(&self) {
        self.relay.admit(NewConnections::Ignored).await;
    }

    /// Serves new connections from now on. This is the initial state.
    ///
    /// # Panics
    ///
    /// If the proxy's runtime has ended, or if it cannot listen on its port again.
    pub async fn serve_new(&self) {
        self.relay.admit(NewConnections::Served).await;
    }

    /// The number of open client connections.
    #[must_use]
    pub fn open_connections(&self) -> usize {
        self.relay.open_connections()
    }

    /// The number of client connections since the start.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.relay.connections()
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("address", &self.relay.address)
            .field("open_connections", &self.open_connections())
            .finish_non_exhaustive()
    }
}
