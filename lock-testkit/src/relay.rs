//! The accept loop of both proxies. It connects each client to the server, and passes the two
//! sockets to a hook that forwards the data.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// The maximum number of new connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// A port of 127.0.0.1 that leads to a server. Dropping it closes all connections.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    shared: Arc<Shared>,
    listening: watch::Receiver<bool>,
    accepting: JoinHandle<()>,
}

struct Shared {
    server: watch::Sender<SocketAddr>,
    new_connections: watch::Sender<NewConnections>,
    epoch: watch::Sender<Epoch>,
    open: AtomicUsize,
    total: AtomicUsize,
}

/// What happens to new connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewConnections {
    Served,
    Refused,
    Ignored,
}

/// How often all connections were made silent and were cut.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Epoch {
    silences: u64,
    cuts: u64,
}

impl Relay {
    /// Starts on the current runtime. `forward` gets the sockets to the client and to the server.
    pub(crate) fn start<Fut: Future<Output = ()> + Send>(
        server: SocketAddr,
        forward: impl FnOnce(TcpStream, TcpStream, Link) -> Fut + Clone + Send + 'static,
    ) -> Self {
        let any = (Ipv4Addr::LOCALHOST, 0).into();
        let socket = bind_shared(any).expect("a free port on 127.0.0.1");
        let address = socket.local_addr().expect("a bound socket");
        #[cfg(unix)]
        crate::server::Port::delay_reuse(address.port());
        let listener = socket.listen(BACKLOG).expect("a free port on 127.0.0.1");
        let shared = Arc::new(Shared {
            server: watch::Sender::new(server),
            new_connections: watch::Sender::new(NewConnections::Served),
            epoch: watch::Sender::default(),
            open: AtomicUsize::new(0),
            total: AtomicUsize::new(0),
        });
        let (listens, listening) = watch::channel(true);
        let state = Arc::clone(&shared);
        let accepting = Handle::current().spawn(async move {
            let (mut port, mut links) = (ProxyPort::Open(listener), JoinSet::new());
            let mut changes = state.new_connections.subscribe();
            loop {
                let new_connections = *changes.borrow_and_update();
                let open = new_connections != NewConnections::Refused;
                let Ok(now) = port.set_open(open, address) else {
                    return;
                };
                port = now;
                listens.send_replace(open);
                let client = tokio::select! {
                    biased;
                    _ = changes.changed() => continue,
                    Some(_) = links.join_next() => continue,
                    client = port.accept_client() => client,
                };
                let (link, forward) = (Link::new(&state), forward.clone());
                let server = *state.server.borrow();
                links.spawn(async move {
                    if new_connections == NewConnections::Ignored {
                        link.wait_for_cut().await;
                        let _ = client.set_zero_linger();
                    } else if let Ok(server) = TcpStream::connect(server).await {
                        let _ = (client.set_nodelay(true), server.set_nodelay(true));
                        forward(client, server, link).await;
                    }
                });
            }
        });
        Self {
            address,
            shared,
            listening,
            accepting,
        }
    }

    /// Returns when the port treats new connections in this way.
    pub(crate) async fn admit(&self, new_connections: NewConnections) {
        self.shared.new_connections.send_replace(new_connections);
        let wanted = new_connections != NewConnections::Refused;
        let mut listening = self.listening.clone();
        let is_done = listening.wait_for(|now| *now == wanted).await.is_ok();
        assert!(
            is_done,
            "the proxy cannot listen on its port, or its runtime has ended"
        );
    }

    pub(crate) fn redirect(&self, server: SocketAddr) {
        self.shared.server.send_replace(server);
    }

    pub(crate) fn silence(&self) {
        self.shared.epoch.send_modify(|epoch| epoch.silences += 1);
    }

    pub(crate) fn cut(&self) {
        self.shared.epoch.send_modify(|epoch| epoch.cuts += 1);
    }

    pub(crate) fn open_connections(&self) -> usize {
        self.shared.open.load(Ordering::SeqCst)
    }

    pub(crate) fn connections(&self) -> usize {
        self.shared.total.load(Ordering::SeqCst)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Applies the relay's faults to one connection, which counts as open while this value lives.
pub(crate) struct Link {
    shared: Arc<Shared>,
    accepted_in: Epoch,
}

impl Link {
    fn new(shared: &Arc<Shared>) -> Self {
        let accepted_in = *shared.epoch.borrow();
        shared.total.fetch_add(1, Ordering::SeqCst);
        shared.open.fetch_add(1, Ordering::SeqCst);
        Self {
            shared: Arc::clone(shared),
            accepted_in,
        }
    }

    /// Runs `traffic` to its end. Returns `None` if the connection is cut first.
    pub(crate) async fn carry<T>(&self, traffic: impl Future<Output = T>) -> Option<T> {
        // It outlives the `select!`, so that the sockets of a silent connection stay open.
        let mut traffic = pin!(traffic);
        let traffic = poll_fn(|context| {
            // A fault waits for this borrow, so no data passes after the call that injects it.
            let epoch = self.shared.epoch.borrow();
            if *epoch != self.accepted_in {
                return Poll::Pending;
            }
            traffic.as_mut().poll(context)
        });
        let mut epoch = self.shared.epoch.subscribe();
        tokio::select! {
            biased;
            _ = epoch.wait_for(|now| *now != self.accepted_in) => {}
            output = traffic => return Some(output),
        }
        self.wait_for_cut().await;
        None
    }

    async fn wait_for_cut(&self) {
        let mut epoch = self.shared.epoch.subscribe();
        let _ = epoch.wait_for(|now| now.cuts > self.accepted_in.cuts).await;
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.open.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The proxy's port.
enum ProxyPort {
    Open(TcpListener),
    /// Bound but not listening, so that the system does not give the port to another process.
    Closed(TcpSocket),
}

impl ProxyPort {
    /// Opens or closes the port.
    fn set_open(self, open: bool, port: SocketAddr) -> io::Result<Self> {
        match self {
            Self::Open(listener) if !open => {
                let socket = bind_shared(port)?;
                // A child process that is being started has a copy of the listener, which would
                // still accept.
                #[cfg(unix)]
                let _ = rustix::net::shutdown(&listener, rustix::net::Shutdown::Both);
                drop(listener);
                Ok(Self::Closed(socket))
            }
            Self::Closed(socket) if open => Ok(Self::Open(socket.listen(BACKLOG)?)),
            same => Ok(same),
        }
    }

    async fn accept_client(&self) -> TcpStream {
        match self {
            Self::Open(listener) => loop {
                if let Ok((client, _)) = listener.accept().await {
                    return client;
                }
            },
            Self::Closed(_) => std::future::pending().await,
        }
    }
}

/// Creates a socket that can share its port with other sockets of this process. So there is always
/// one socket that keeps the port.
fn bind_shared(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    #[cfg(all(unix, not(any(target_os = "solaris", target_os = "illumos"))))]
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    Ok(socket)
}
