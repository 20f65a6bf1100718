//! Opens a connection to a server that accepts writes.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use lock_core::backend::kit::{Logins, Resolver, first_to_answer, invalid_url};
use lock_core::backend::{BackendError, BackendErrorCause, Moment};
use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin as _, Context};
use mysql_common::constants::CapabilityFlags as Flags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{
    AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::error::{Failure, READ_ONLY};
use crate::pool::Identity;
use crate::tls::{self, Tls};
use crate::url::{Mode, Url};
use crate::wire::{Stream, Wire, unexpected};

/// The time after which a second login starts concurrently with one that may hang.
pub(crate) const PACE: Duration = Logins::PACE;

/// The timeouts keep a write from outliving its caller, for example while a backup blocks it. A
/// dirty read could confirm a write that is rolled back. Switching `autocommit` on commits a
/// transaction that the server's `init_connect` has begun.
const SESSION: [&str; 2] = [
    "SET @fencelock_server = @@global.server_id, autocommit = 0, autocommit = 1, \
     sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', \
     innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, sql_safe_updates = 0, \
     sql_select_limit = 18446744073709551615, group_concat_max_len = 1024",
    "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
];

/// A `SELECT` would fail for the variables that a server lacks.
const SETTINGS: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('read_only', \
    'innodb_read_only', 'server_id', 'wsrep_on', 'group_replication_single_primary_mode')";

/// The settings of a cluster in which each node accepts writes. It loses no commit when a client
/// moves to another node, which is an ordinary event there.
pub(crate) const SEVERAL_PRIMARIES: [&str; 2] =
    ["wsrep_on=ON", "group_replication_single_primary_mode=OFF"];

/// A middlebox may drop a connection that is idle for minutes.
const KEEPALIVE: Duration = Duration::from_secs(30);

const MAX_PACKET: u32 = 1 << 24;
const UTF8MB4: u8 = 45;

pub(crate) struct Login {
    pub(crate) url: Url,
    pub(crate) logins: Logins,
    /// When the server last rejected a login because of its connection limit.
    pub(crate) at_limit: watch::Sender<Option<Moment>>,
    /// Whether the last statement lacked a permission. Further connections would only add logins.
    pub(crate) is_denied: AtomicBool,
    /// The server that has got the last statement.
    pub(crate) last_server: Mutex<Identity>,
}

impl Login {
    /// `None` if connections are not encrypted.
    pub(crate) fn tls(&self) -> Result<Option<Tls>, BackendError> {
        let security = &self.url.tls;
        match (security.mode, &security.ca, &security.cert) {
            (Mode::Disabled, ..) => Ok(None),
            (Mode::Preferred, None, None) => Ok(tls::load(security).ok()),
            _ => tls::load(security).map(Some).map_err(invalid_url),
        }
    }

    pub(crate) async fn open(&self) -> Result<Wire, BackendError> {
        let login = |credentials| self.log_in(credentials);
        self.logins.run(&self.url, login).await
    }

    async fn log_in(&self, credentials: Option<(String, String)>) -> Result<Wire, BackendError> {
        let (user, password) = credentials.unzip();
        let user = user.filter(|user| !user.is_empty());
        let user = user.as_ref().unwrap_or(&self.url.user);
        let password = password.as_ref().unwrap_or(&self.url.password);
        let wire = self.dial(user, password).await;
        if wire.as_ref().is_err_and(Failure::is_limit) {
            self.at_limit.send_replace(Some(Moment::now()));
        }
        Ok(wire?)
    }

    async fn dial(&self, user: &str, password: &str) -> Result<Wire, Failure> {
        if let Some(path) = &self.url.socket {
            #[cfg(not(unix))]
            return Err(BackendError::permanent(format!(
                "cannot use the socket {path}: this platform has no Unix sockets"
            ))
            .into());
            #[cfg(unix)]
            return self
                .start(
                    Box::new(tokio::net::UnixStream::connect(path).await?),
                    user,
                    password,
                )
                .await;
        }
        let server = &self.url.server;
        let addresses = Resolver::default()
            .resolve(&server.host, server.port, PACE)
            .await?;
        let open = |address| async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
            self.start(Box::new(stream), user, password).await
        };
        let opened = first_to_answer(&addresses, PACE, open, |_| false).await;
        opened.map_err(|last| last.unwrap_or_else(|| io::Error::other("no address").into()))
    }

    async fn start(
        &self,
        stream: Box<dyn Stream>,
        user: &str,
        password: &str,
    ) -> Result<Wire, Failure> {
        let mut wire = Wire::new(stream);
        let greeting = wire.read().await?;
        let greeting: HandshakePacket<'_> = ParseBuf(&greeting).parse(())?;
        let mut flags = Flags::CLIENT_LONG_PASSWORD
            | Flags::CLIENT_PROTOCOL_41
            | Flags::CLIENT_SECURE_CONNECTION
            | Flags::CLIENT_PLUGIN_AUTH
            | Flags::CLIENT_CONNECT_WITH_DB;
        let of_tls =
            |why: String| BackendError::transient(why).with_cause(Some(BackendErrorCause::Tls));
        let requires_tls = self.url.tls.mode >= Mode::Required;
        match self
            .tls()?
            .filter(|_| greeting.capabilities().contains(Flags::CLIENT_SSL))
        {
            // Data from before the handshake must not be mistaken for encrypted data.
            Some(_) if wire.has_unread_data() => return Err(unexpected().into()),
            Some(tls) => {
                flags |= Flags::CLIENT_SSL;
                wire.send(SslRequest::new(flags, MAX_PACKET, UTF8MB4))
                    .await?;
                let stream = tls.wrap(&self.url.server.host, wire.stream).await;
                wire.stream = Box::new(stream.map_err(|error| {
                    // Any other error is a connection error, not a TLS error.
                    if error.kind() != io::ErrorKind::InvalidData {
                        return BackendError::transient(format!(
                            "the TLS handshake failed: {error}"
                        ));
                    }
                    of_tls(format!("the TLS handshake failed: {error}")).with_advice(
                        "set ssl-ca to the server's CA certificate, and check the host name in the \
                         server's certificate",
                    )
                })?);
            }
            None if requires_tls => return Err(of_tls("the server offers no TLS".into()).into()),
            None => {}
        }
        let secret = Secret {
            password,
            nonce: greeting.nonce(),
            is_socket: self.url.socket.is_some(),
            is_encrypted: flags.contains(Flags::CLIENT_SSL),
            is_trusted: self.url.socket.is_some() || requires_tls,
        };
        let plugin = greeting
            .auth_plugin()
            .filter(|it| *it == AuthPlugin::CachingSha2Password);
        let plugin = plugin.unwrap_or(AuthPlugin::MysqlNativePassword);
        let mut exchange = secret.begin(&plugin)?;
        let proof = secret.answer(&mut exchange, &secret.nonce)?;
        let [user, database] = [user, &self.url.database].map(|it| Some(it.as_bytes()));
        let response = HandshakeResponse::new(
            proof,
            (8, 0, 0),
            user,
            database,
            Some(plugin),
            flags,
            None,
            MAX_PACKET,
        );
        wire.send(response).await?;
        secret.finish(&mut wire, exchange).await?;
        for statement in SESSION {
            wire.query(statement).await?;
        }
        let settings = wire.query(SETTINGS).await?.rows;
        let settings = Vec::from_iter(settings.iter().map(|row| row.join("=")));
        // Check explicitly, because `read_only` does not stop an administrator's writes.
        let is_read_only = |setting: &String| {
            let mode = setting.split_once("read_only=");
            mode.is_some_and(|(_, mode)| mode != "OFF" && mode != "0")
        };
        if settings.iter().any(is_read_only) {
            return Err(Failure::Refused(READ_ONLY));
        }
        let is_cluster = settings.iter().any(|it| SEVERAL_PRIMARIES.contains(&&**it));
        if !is_cluster && !self.url.recovery_pause.is_off() {
            let server_id = |setting: &String| setting.strip_prefix("server_id=")?.parse().ok();
            wire.server_id = settings.iter().find_map(server_id);
        }
        Ok(wire)
    }
}

/// The inputs of a login plugin.
struct Secret<'a> {
    password: &'a str,
    nonce: Vec<u8>,
    is_socket: bool,
    is_encrypted: bool,
    /// The server's identity is known.
    is_trusted: bool,
}

fn cannot_log_in(why: impl std::fmt::Display) -> BackendError {
    BackendError::permanent(format!("the user's login plugin failed: {why}"))
}

impl Secret<'_> {
    fn begin(&self, plugin: &AuthPlugin<'_>) -> Result<AuthProc, BackendError> {
        match plugin {
            AuthPlugin::MysqlClearPassword | AuthPlugin::MysqlOldPassword if !self.is_trusted => {
                Err(cannot_log_in("it needs ssl-mode=required"))
            }
            _ => plugin.init().map_err(cannot_log_in),
        }
    }

    fn answer(
        &self,
        exchange: &mut AuthProc,
        challenge: &[u8],
    ) -> Result<Option<Vec<u8>>, BackendError> {
        let response = exchange.run(self, challenge).map_err(cannot_log_in)?;
        Ok(response.data().map(<[u8]>::to_vec))
    }

    async fn finish(mut self, wire: &mut Wire, mut exchange: AuthProc) -> Result<(), Failure> {
        loop {
            let packet = wire.read().await?;
            let challenge = match &packet[..] {
                [0, ..] => return Ok(()),
                [0xfe, ..] => {
                    let switch: AuthSwitchRequest<'_> = ParseBuf(&packet).parse(())?;
                    exchange = self.begin(&switch.auth_plugin())?;
                    self.nonce = switch.plugin_data().to_vec();
                    &self.nonce
                }
                [1, challenge @ ..] | challenge => challenge,
            };
            if let Some(answer) = self.answer(&mut exchange, challenge)? {
                wire.write(&answer).await?;
            }
        }
    }
}

impl Context for &Secret<'_> {
    fn pass(&self) -> &[u8] {
        self.password.as_bytes()
    }

    fn is_ipc_transport(&self) -> bool {
        self.is_socket
    }

    fn is_tls_transport(&self) -> bool {
        self.is_encrypted
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}
