//! A proxy between a client and a server of any protocol. It adds latency, limits the server's
//! capacity, makes connections silent, cuts them or responds in place of the server, and delivers
//! late copies.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::sync::oneshot;

use crate::relay::Relay;

mod connection;
mod late_copy;
mod queue;

use connection::Network;
pub(crate) use late_copy::Interception;
pub use late_copy::LateCopy;

/// A proxy in front of a TCP server, on its own port of 127.0.0.1.
///
/// The proxy is the network of one client. Start one for each client to give each its own delay and
/// faults. It runs on a thread of its own, so it works while the test's runtime is blocked or has
/// ended. All connections close when it is dropped.
///
/// To select Redis commands and change their replies, use [`Proxy`](crate::proxy::Proxy).
///
/// ```
/// # #[cfg(unix)]
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::io::Result<()> {
/// use lock_testkit::server::RedisServer;
/// use lock_testkit::tcp_proxy::TcpProxy;
/// use tokio::io::{AsyncReadExt, AsyncWriteExt};
/// use tokio::net::TcpStream;
///
/// # if !lock_testkit::server::Program::Redis.is_here() { return Ok(()); }
/// let server = RedisServer::start();
/// let proxy = TcpProxy::start(server.port());
/// let mut late = proxy.keep_next("INCR");
///
/// let mut client = TcpStream::connect(proxy.address()).await?;
/// client.write_all(b"INCR n\r\n").await?;
/// assert_eq!(client.read(&mut [0]).await?, 0, "the client is cut off");
/// assert_eq!(server.cli(&["EXISTS", "n"]).integer(), 0);
///
/// late.deliver().await;
/// assert_eq!(server.cli(&["GET", "n"]).text(), "1");
/// # Ok(())
/// # }
/// # #[cfg(not(unix))]
/// # fn main() {}
/// ```
pub struct TcpProxy {
    network: Arc<Network>,
    relay: Relay,
    /// The proxy's thread ends when the sender is dropped.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl TcpProxy {
    /// Starts a proxy for the server at `port` of 127.0.0.1.
    ///
    /// # Panics
    ///
    /// As [`start_to`](Self::start_to).
    #[must_use]
    pub fn start(port: u16) -> Self {
        Self::start_to((Ipv4Addr::LOCALHOST, port).into())
    }

    /// Starts a proxy for the server at `server`. While there is no server, the connections of
    /// clients close immediately.
    ///
    /// # Panics
    ///
    /// If no port is free, or no thread can be started.
    #[must_use]
    pub fn start_to(server: SocketAddr) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime for the proxy");
        let network = Arc::new(Network::default());
        let relay = {
            let (_entered, network) = (runtime.enter(), Arc::clone(&network));
            Relay::start(server, move |client, server, link| {
                connection::serve(network, client, server, link)
            })
        };
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || {
            let _ = runtime.block_on(stopped);
        });
        Self {
            network,
            relay,
            thread: Some((stop, thread)),
        }
    }

    /// The address that the client connects to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.relay.address
    }

    /// The port on 127.0.0.1 that the client connects to.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.relay.address.port()
    }

    /// Delays all data by `each_way` in each direction, from now on. The proxy's timer rounds up to
    /// a millisecond.
    pub fn set_delay(&self, each_way: Duration) {
        *self.network.delay() = each_way;
    }

    /// Blocks all data on each new connection for this long, from now on. Set it to the round-trip
    /// time to simulate the TCP handshake, which [`set_delay`](Self::set_delay) does not include.
    pub fn set_handshake_time(&self, time: Duration) {
        *self.network.handshake_time() = time;
    }

    /// Makes the server serve one write at a time, from now on. The writes of all connections wait
    /// in one FIFO queue, and each reaches the server after `time` at its head. A write stays in
    /// the queue if the client closes its connection. Zero removes the limit for new writes.
    ///
    /// The proxy knows no protocol: a write is the data of one read from the client's socket, at
    /// most 64 KiB. So a batch of requests costs as much as one request, and so does each message
    /// of a login.
    pub fn set_service_time(&self, time: Duration) {
        self.network.queue().service_time = time;
    }

    /// Makes all current connections silent, like a firewall that has dropped their state. They
    /// stay open, but nothing passes any more, not even a close. New connections work.
    pub fn silence(&self) {
        self.relay.silence();
    }

    /// Closes all current connections, including silent ones. Data in flight is lost, except for
    /// late copies. New connections work.
    pub fn cut(&self) {
        self.relay.cut();
    }

    /// Disconnects all current connections from the server, and replies to each read from the
    /// client with the output of `answer`, like a broken node. Data in flight is lost. New
    /// connections work.
    pub fn answer_with(&self, answer: fn(&[u8]) -> Vec<u8>) {
        self.network.answer.send_replace(Some(answer));
    }

    /// Routes new connections to the server at `server`. Current connections are not affected.
    pub fn redirect(&self, server: SocketAddr) {
        self.relay.redirect(server);
    }

    /// Holds back the next data from the client that contains `needle`, and closes that connection
    /// for the client. The server's side stays open until the copy is delivered or dropped.
    ///
    /// `needle` also matches its own hex digits in lower case, and an empty one matches any data.
    /// The proxy searches each read from the socket separately, and holds back the whole read.
    /// Several calls wait for their data in the order of the calls.
    #[must_use = "dropping the late copy cancels the fault"]
    pub fn keep_next(&self, needle: impl AsRef<[u8]>) -> LateCopy {
        self.intercept(needle.as_ref(), 0, Interception::Cut)
    }

    /// Like [`keep_next`](Self::keep_next), but the client's connection stays open and silent.
    #[must_use = "dropping the late copy cancels the fault"]
    pub fn stall_next(&self, needle: impl AsRef<[u8]>) -> LateCopy {
        self.intercept(needle.as_ref(), 0, Interception::Stall)
    }

    /// Lets `skips` reads with `needle` pass, and keeps the next one.
    pub(crate) fn intercept(&self, needle: &[u8], skips: usize, how: Interception) -> LateCopy {
        let (trap, copy) = late_copy::new(needle, skips, how);
        self.network.traps().push(trap);
        copy
    }

    /// The number of client connections since the start.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.relay.connections()
    }

    /// The number of the client's [writes](Self::set_service_time) since the start.
    #[must_use]
    pub fn writes(&self) -> usize {
        self.network.queue().writes
    }

    /// The number of bytes that the server has sent since the start.
    #[must_use]
    pub fn bytes_from_server(&self) -> usize {
        self.network.bytes_from_server.load(Ordering::SeqCst)
    }

    /// How many times the client has started sending, either on a new connection or after data from
    /// the server. Requests that it sends without waiting for a reply count as one round trip.
    #[must_use]
    pub fn round_trips(&self) -> usize {
        self.network.round_trips.load(Ordering::SeqCst)
    }
}

impl fmt::Debug for TcpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TcpProxy({})", self.relay.address)
    }
}

impl Drop for TcpProxy {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
