//! Opening connections with redis-rs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::backend::kit::RecoveryPause;
use lock_redis_core::{
    Address, ChannelKind, Client, Connection, Endpoint, Failure, Protocol, Settings, Subscription,
    TCP_KEEPALIVE, async_trait,
};
use redis::aio::{MultiplexedConnection, PubSub};
use redis::io::AsyncDNSResolver;
use redis::io::tcp::socket2::{SockRef, TcpKeepalive};
use redis::{
    AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, IntoConnectionInfo, ProtocolVersion,
    PushInfo, PushKind, RedisConnectionInfo, RedisFuture, RedisResult,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::connection::{Multiplexed, failure};
use crate::io_task::RunningIo;
use crate::subscriber::RedisSubscriber;

/// The client library redis-rs, with the settings that it needs in addition to an [`Endpoint`].
#[derive(Default)]
pub(crate) struct RedisRs {
    #[cfg(feature = "tls")]
    pub(crate) certificates: Option<crate::TlsCertificates>,
    /// The settings of the application's client.
    pub(crate) template: Option<ConnectionInfo>,
}

#[async_trait]
impl Client for RedisRs {
    fn feature(&self) -> &'static str {
        "redis"
    }

    fn has_tls(&self) -> bool {
        cfg!(feature = "tls")
    }

    #[cfg(feature = "tls")]
    fn has_certificates(&self) -> bool {
        self.certificates.is_some()
    }

    async fn connect(&self, server: &Endpoint) -> Result<Box<dyn Connection>, Failure> {
        // redis-rs reports every rejection of `AUTH` as a wrong password, and of `SELECT` as a
        // wrong database. That would hide the real error of a server that is full or busy.
        let sends_password = server.protocol == Protocol::Resp2;
        let has_ended = Arc::new(AtomicBool::new(false));
        let (mut config, (alive, end)) = (config(server), watch::channel(()));
        if server.protocol == Protocol::Resp3 {
            let (has_ended, alive) = (Arc::clone(&has_ended), alive.clone());
            config = config.set_push_sender(move |push: PushInfo| -> Result<(), ()> {
                // redis-rs drops this function when the connection ends.
                let _alive = &alive;
                has_ended.fetch_or(push.kind == PushKind::Disconnection, Ordering::Relaxed);
                Ok(())
            });
        }
        let (connection, _io) = connect(self, server, !sends_password, config, alive).await?;
        let connection = Multiplexed {
            connection,
            end: (_io.is_some() || server.protocol == Protocol::Resp3).then_some(end),
            _io,
            has_ended,
        };
        if sends_password {
            if let Some(password) = &server.password {
                let username = server.username.as_deref();
                let words = [Some("AUTH"), username, Some(password.as_str())];
                let words: Vec<_> = words.into_iter().flatten().collect();
                connection.send(&words).await?;
            } else {
                // Check that there is a server behind the address.
                match connection.send(&["PING"]).await {
                    Err(failure) if !failure.is_missing_command() => return Err(failure),
                    _ => {}
                }
            }
        }
        if server.database != 0 {
            let database = server.database.to_string();
            connection.send(&["SELECT", &database]).await?;
        }
        Ok(Box::new(connection))
    }

    async fn subscriber(
        &self,
        server: &Endpoint,
        channels: ChannelKind,
    ) -> Result<Subscription, Failure> {
        match server.protocol {
            Protocol::Resp2 => RedisSubscriber::over_resp2(self, server).await,
            Protocol::Resp3 => {
                RedisSubscriber::over_resp3(self, server, config(server), channels).await
            }
        }
    }
}

/// The server of the application's client, with all settings of that client.
pub(crate) fn endpoint(client: &redis::Client) -> Endpoint {
    let info = client.get_connection_info();
    let settings = info.redis_settings();
    let (address, tls) = match info.addr() {
        ConnectionAddr::Tcp(host, port) => (Address::Tcp(host.clone(), *port), false),
        ConnectionAddr::TcpTls { host, port, .. } => (Address::Tcp(host.clone(), *port), true),
        ConnectionAddr::Unix(path) => (Address::Unix(path.clone()), false),
        // There are no others in this version of redis-rs.
        other => (Address::Tcp(other.to_string(), 0), false),
    };
    let library = RedisRs {
        #[cfg(feature = "tls")]
        certificates: None,
        template: Some(info.clone()),
    };
    Endpoint {
        username: settings.username().map(str::to_owned),
        password: settings.password().map(str::to_owned),
        database: u32::try_from(settings.db()).unwrap_or(u32::MAX),
        // RESP2 is only the default of redis-rs. Over it, redis-rs does not report that the
        // connection has closed, so a holder could not tell a restarted server of its locks.
        protocol: Protocol::Resp3,
        may_fall_back: settings.protocol() != ProtocolVersion::RESP3,
        tls,
        recovery_pause: Some(RecoveryPause::WITHOUT_URL),
        ..Endpoint::new(address, &Settings::new(Arc::new(library)))
    }
}

/// Opens a connection for commands. redis-rs starts a task for it, unless we open the socket
/// ourselves. To do that we need all settings, which redis-rs hides for the application's clients.
async fn connect(
    library: &RedisRs,
    server: &Endpoint,
    with_credentials: bool,
    config: AsyncConnectionConfig,
    alive: watch::Sender<()>,
) -> Result<(MultiplexedConnection, Option<RunningIo>), Failure> {
    let client = open(library, server, with_credentials).map_err(|error| failure(&error))?;
    let info = client.get_connection_info();
    #[cfg(feature = "tls")]
    if let Some(stream) = crate::tls::connect(library, server).await? {
        return multiplex(info, stream, config, alive).await;
    }
    let (ConnectionAddr::Tcp(host, port), None) = (info.addr(), &library.template) else {
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        return Ok((connection.await.map_err(|error| failure(&error))?, None));
    };
    multiplex(info, socket(host, *port).await?, config, alive).await
}

/// Opens a connection for subscriptions over RESP3.
pub(crate) async fn connect_for_pushes(
    library: &RedisRs,
    server: &Endpoint,
    config: AsyncConnectionConfig,
) -> Result<(MultiplexedConnection, Option<RunningIo>), Failure> {
    let client = open(library, server, true).map_err(|error| failure(&error))?;
    #[cfg(feature = "tls")]
    if let Some(stream) = crate::tls::connect(library, server).await? {
        return multiplex(client.get_connection_info(), stream, config, ()).await;
    }
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    Ok((connection.await.map_err(|error| failure(&error))?, None))
}

/// Opens a connection for subscriptions over RESP2.
pub(crate) async fn connect_for_pubsub(
    library: &RedisRs,
    server: &Endpoint,
) -> Result<PubSub, Failure> {
    let client = open(library, server, true).map_err(|error| failure(&error))?;
    #[cfg(feature = "tls")]
    if let Some(stream) = crate::tls::connect(library, server).await? {
        let connection = PubSub::new(client.get_connection_info().redis_settings(), stream);
        return connection.await.map_err(|error| failure(&error));
    }
    let connection = client.get_async_pubsub();
    connection.await.map_err(|error| failure(&error))
}

pub(crate) async fn socket(host: &str, port: u16) -> Result<TcpStream, Failure> {
    let opening = async {
        let socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        let keepalive = TcpKeepalive::new().with_time(TCP_KEEPALIVE);
        SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
        Ok(socket)
    };
    opening.await.map_err(|error| failure(&error))
}

/// Logs in over `stream`. `alive` is dropped when the connection ends.
async fn multiplex(
    info: &ConnectionInfo,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    config: AsyncConnectionConfig,
    alive: impl Send + 'static,
) -> Result<(MultiplexedConnection, Option<RunningIo>), Failure> {
    let login = MultiplexedConnection::new_with_config(info.redis_settings(), stream, config);
    let (connection, io) = login.await.map_err(|error| failure(&error))?;
    let io = async move {
        io.await;
        drop(alive);
    };
    Ok((connection, Some(RunningIo::start(io))))
}

/// The redis-rs client of a server. It does not connect yet.
fn open(
    library: &RedisRs,
    server: &Endpoint,
    with_credentials: bool,
) -> RedisResult<redis::Client> {
    // Send no extra commands that an ACL would have to allow.
    let mut settings = RedisConnectionInfo::default()
        .set_skip_set_lib_name()
        .set_protocol(match server.protocol {
            Protocol::Resp2 => ProtocolVersion::RESP2,
            Protocol::Resp3 => ProtocolVersion::RESP3,
        });
    if with_credentials {
        if let Some(username) = &server.username {
            settings = settings.set_username(username);
        }
        if let Some(password) = &server.password {
            settings = settings.set_password(password);
        }
    }
    let info = match &library.template {
        // The address has the settings for TLS.
        Some(template) if server.tls => template.clone(),
        Some(template) => template.clone().set_addr(address(server)),
        None => address(server).into_connection_info()?,
    };
    let tcp = info.tcp_settings().clone().set_nodelay(true);
    let tcp = match tcp.keepalive() {
        Some(_) => tcp,
        None => tcp.set_keepalive(TcpKeepalive::new().with_time(TCP_KEEPALIVE)),
    };
    redis::Client::open(info.set_redis_settings(settings).set_tcp_settings(tcp))
}

fn config(server: &Endpoint) -> AsyncConnectionConfig {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(Some(server.response_timeout));
    match &server.address {
        Address::Tcp(host, port) => match host.parse() {
            Ok(address) => config.set_dns_resolver(Resolved(SocketAddr::new(address, *port))),
            Err(_) => config,
        },
        Address::Unix(_) => config,
    }
}

/// An address that is already resolved. redis-rs also gets the host name, for TLS.
struct Resolved(SocketAddr);

impl AsyncDNSResolver for Resolved {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _: &'b str,
        _: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        let address: Box<dyn Iterator<Item = _> + Send> = Box::new(std::iter::once(self.0));
        Box::pin(std::future::ready(Ok(address)))
    }
}

fn address(server: &Endpoint) -> ConnectionAddr {
    match &server.address {
        Address::Unix(path) => ConnectionAddr::Unix(path.clone()),
        Address::Tcp(host, port) => ConnectionAddr::Tcp(host.clone(), *port),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::time::Duration;

    use lock_testkit::proxy::{Action, Match, Proxy};
    use lock_testkit::server::RedisServer;

    use crate::RedisBackend;

    /// Long enough for a busy machine.
    const PATIENCE: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn connecting_works_without_ping() {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port()).await;
        let unknown = Action::inject("-ERR unknown command 'PING'\r\n");
        let pings = proxy.on(Match::command(["PING"])).action(unknown);
        let builder = RedisBackend::builder(format!("{}?protocol=resp2", proxy.url()));
        let builder = builder.with_response_timeout(PATIENCE);
        builder
            .with_connect_timeout(PATIENCE)
            .connect()
            .await
            .unwrap();
        assert_eq!(pings.count(), 1);
    }
}
