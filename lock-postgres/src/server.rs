//! Where the database is, and how to connect to it.

use std::any::TypeId;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use lock_core::__plaintext_password as plaintext_password;
use lock_core::BackendError;
use lock_core::backend::kit::{CredentialsSource, Resolver, first_to_answer};
use tokio::sync::watch;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{AsyncMessage, Client, Config, Error, NoTls, Socket};

use crate::error::{connect_failed, is_wrong_password};
use crate::{hosts, url};

/// How long one address may take to accept a connection, unless the URL says otherwise.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long one address may take with the login, unless the URL has a `connect_timeout`. A server
/// that sleeps while it is not used needs several seconds.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a connection can be idle before TCP checks it, unless the URL says otherwise.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The default of the client, which is too long for firewalls between client and server.
const CLIENT_KEEPALIVE: Duration = Duration::from_secs(2 * 60 * 60);

/// A connection on which nothing arrives for so long is lost, unless the URL says otherwise. A
/// server that is only slow still confirms what it gets.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// A client, and the messages of the server. The client works while they are read.
type Opened = (Client, Messages);
pub(crate) type Messages = BoxStream<'static, Result<AsyncMessage, Error>>;

/// Connects with the TLS library that the application chose.
type Connect = dyn Fn(Config) -> BoxFuture<'static, Result<Opened, Error>> + Send + Sync;

/// Counts how often the primary was found to be demoted. A connection belongs to one epoch.
pub(crate) type Epoch = u64;

/// A database. It prints its hosts only, because the configuration has a password in it.
pub(crate) struct Server {
    config: Config,
    connect: Box<Connect>,
    credentials: Option<CredentialsSource>,
    /// The time limit of one address.
    login_timeout: Duration,
    /// The index of the host that has answered last.
    last_host: AtomicUsize,
    epoch: watch::Sender<Epoch>,
}

impl Server {
    /// The database of a URL, with TLS if the URL asks for it.
    pub(crate) fn from_url(
        url: &str,
        credentials: Option<CredentialsSource>,
    ) -> Result<Arc<Self>, BackendError> {
        let config = url::parse(url)?;
        if config.get_ssl_mode() == SslMode::Require {
            return Ok(Self::new(config, tls()?, credentials));
        }
        Ok(Self::new(config, NoTls, credentials))
    }

    pub(crate) fn new<T>(
        mut config: Config,
        tls: T,
        credentials: Option<CredentialsSource>,
    ) -> Arc<Self>
    where
        T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        T::Stream: Send + Sync,
        T::TlsConnect: Send + Sync,
        <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        if config.get_application_name().is_none() {
            config.application_name("fencelock");
        }
        let login_timeout = config.get_connect_timeout().copied();
        if login_timeout.is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        if config.get_tcp_user_timeout().is_none() {
            config.tcp_user_timeout(LOST_AFTER);
        }
        if config.get_keepalives_idle() == CLIENT_KEEPALIVE {
            config.keepalives_idle(KEEPALIVE);
        }
        if config.get_keepalives_interval().is_none() {
            config.keepalives_interval(LOST_AFTER);
        }
        // Of several hosts, a standby cannot grant locks.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        let exposed = exposed(&config, credentials.is_some());
        let has_tls = TypeId::of::<T>() != TypeId::of::<NoTls>();
        if has_tls && config.get_ssl_mode() == SslMode::Prefer && !exposed.is_empty() {
            // Otherwise a server without TLS, or an attacker in its place, would get the password.
            config.ssl_mode(SslMode::Require);
        } else {
            plaintext_password::warn(&exposed, "add sslmode=require to the URL");
        }
        Arc::new(Self {
            config,
            connect: Box::new(move |config: Config| open(config, tls.clone()).boxed()),
            credentials,
            login_timeout: login_timeout.unwrap_or(LOGIN_TIMEOUT),
            last_host: AtomicUsize::new(0),
            epoch: watch::Sender::new(0),
        })
    }

    pub(crate) fn credentials(&self) -> Option<CredentialsSource> {
        self.credentials.clone()
    }

    /// Opens a connection to a host that accepts writes, and begins with the one that has answered
    /// last. If this fails, nothing was sent.
    pub(crate) async fn open(&self) -> Result<Opened, BackendError> {
        let hosts = hosts::split(&self.authenticated().await?);
        let mut hosts: Vec<_> = hosts.iter().enumerate().collect();
        hosts.rotate_left(self.last_host.load(Ordering::Relaxed));
        let open = |(index, host)| async move { Ok((index, self.open_host(host).await?)) };
        let (index, opened) = self.first_to_answer(&hosts, open).await?;
        self.last_host.store(index, Ordering::Relaxed);
        Ok(opened)
    }

    /// The settings, with the credentials that the application returns now.
    async fn authenticated(&self) -> Result<Config, BackendError> {
        let mut config = self.config.clone();
        if let Some(credentials) = &self.credentials {
            let answer = credentials.ask().await;
            let (user, password) = answer.map_err(|error| self.cannot_connect(&error))?;
            if !user.is_empty() {
                config.user(user);
            }
            config.password(password);
        }
        Ok(config)
    }

    async fn open_host(&self, host: &Config) -> Result<Opened, BackendError> {
        let Some(name) = hosts::name_to_look_up(host) else {
            return self.log_in(host.clone()).await;
        };
        let resolver = Resolver::default();
        let addresses = resolver.resolve(name, hosts::port(host, 0), self.connect_timeout());
        let addresses = addresses.map(|found| found.map_err(|error| self.cannot_connect(&error)));
        let addresses = self.in_time(addresses).await?;
        let open = |address: SocketAddr| {
            let mut host = host.clone();
            // The client takes no zone of an IPv6 address, but finds it when it looks the name up.
            if !matches!(address, SocketAddr::V6(address) if address.scope_id() != 0) {
                host.hostaddr(address.ip());
            }
            self.log_in(host)
        };
        self.first_to_answer(&addresses, open).await
    }

    async fn first_to_answer<A: Clone, T, F: Future<Output = Result<T, BackendError>>>(
        &self,
        addresses: &[A],
        open: impl Fn(A) -> F,
    ) -> Result<T, BackendError> {
        let opened = first_to_answer(addresses, self.connect_timeout(), open, is_wrong_password);
        let no_host = || self.cannot_connect(&"there is no host");
        opened.await.map_err(|last| last.unwrap_or_else(no_host))
    }

    async fn log_in(&self, address: Config) -> Result<Opened, BackendError> {
        let failed = |error| connect_failed(&self.to_string(), error, self.credentials.is_some());
        let opened = (self.connect)(address).map(|opened| opened.map_err(failed));
        self.in_time(opened).await
    }

    /// Limits the time of a step of connecting.
    pub(crate) async fn in_time<T>(
        &self,
        step: impl Future<Output = Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        let limit = self.login_timeout;
        let timed_out = |_| self.cannot_connect(&format_args!("no answer within {limit:?}"));
        tokio::time::timeout(limit, step).await.map_err(timed_out)?
    }

    fn connect_timeout(&self) -> Duration {
        let timeout = self.config.get_connect_timeout();
        timeout.copied().unwrap_or(CONNECT_TIMEOUT)
    }

    fn cannot_connect(&self, why: &dyn fmt::Display) -> BackendError {
        BackendError::transient(format!("cannot connect to {self}: {why}"))
    }

    /// The epoch of a connection that is opened now.
    pub(crate) fn epoch(&self) -> Epoch {
        *self.epoch.borrow()
    }

    /// Notes that the primary of `epoch` refuses writes. All its connections are replaced.
    pub(crate) fn end_epoch(&self, epoch: Epoch) {
        self.epoch.send_if_modified(|current| {
            let is_current = *current == epoch;
            *current = current.wrapping_add(is_current.into());
            is_current
        });
    }

    /// Waits for the end of `epoch`.
    pub(crate) async fn epoch_ended(&self, epoch: Epoch) {
        // This value has the sender, so there is no error.
        let _ = self
            .epoch
            .subscribe()
            .wait_for(|current| *current != epoch)
            .await;
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = hosts::names(&self.config);
        for (index, name) in names.iter_mut().enumerate() {
            *name = format!("{name}:{}", hosts::port(&self.config, index));
        }
        f.write_str(&names.join(", "))
    }
}

/// The hosts that may be sent a password without encryption.
fn exposed(config: &Config, has_credentials: bool) -> Vec<String> {
    let has_password = has_credentials || config.get_password().is_some();
    if config.get_ssl_mode() == SslMode::Require || !has_password {
        return Vec::new();
    }
    let mut hosts = hosts::names(config);
    // A Unix socket has a path.
    hosts.retain(|host| !host.starts_with('/') && !plaintext_password::is_local(host));
    hosts
}

#[cfg(feature = "tls")]
fn tls() -> Result<crate::tls::Rustls, BackendError> {
    crate::tls::Rustls::new()
}

#[cfg(not(feature = "tls"))]
fn tls() -> Result<NoTls, BackendError> {
    Err(BackendError::new(
        lock_core::BackendErrorKind::Unsupported,
        "this URL needs TLS: enable the feature `tls` of fencelock, or `tls-ring` of lock-postgres",
    ))
}

async fn open<T>(config: Config, tls: T) -> Result<Opened, Error>
where
    T: MakeTlsConnect<Socket>,
    T::Stream: Send + 'static,
{
    let (client, mut connection) = config.connect(tls).await?;
    let messages = stream::poll_fn(move |context| connection.poll_message(context));
    Ok((client, messages.boxed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_prints_its_hosts_and_no_password() {
        let server = Server::from_url("postgres://app:s3cret@one:1,two:2/shop", None).unwrap();
        assert_eq!(server.to_string(), "one:1, two:2");
        let server = Server::from_url("host=/run/postgresql user=app", None).unwrap();
        assert_eq!(server.to_string(), "/run/postgresql:5432");
        let server = Server::from_url("host=db hostaddr=10.0.0.1 user=app", None).unwrap();
        assert_eq!(server.to_string(), "10.0.0.1:5432");
    }

    #[test]
    fn a_password_is_exposed_on_a_network_without_encryption() {
        assert_eq!(
            exposed(&url::parse("postgres://app@db").unwrap(), true),
            ["db"]
        );
        let exposed = |url| exposed(&url::parse(url).unwrap(), false);
        assert_eq!(exposed("postgres://app:s3cret@db,localhost"), ["db"]);
        let hosts = "host=localhost,db hostaddr=10.0.0.1,127.0.0.1 password=s3cret";
        assert_eq!(exposed(hosts), ["10.0.0.1"]);
        assert!(exposed("host=/run/postgresql password=s3cret").is_empty());
        assert!(exposed("postgres://app@db").is_empty());
        assert!(exposed("postgres://app:s3cret@db/?sslmode=verify-full").is_empty());
    }

    #[cfg(feature = "tls-ring")]
    #[test]
    fn a_password_is_sent_encrypted_if_the_client_has_tls() {
        let mode = |url| {
            let tls = crate::tls::Rustls::new().unwrap();
            let server = Server::new(url::parse(url).unwrap(), tls, None);
            server.config.get_ssl_mode()
        };
        assert_eq!(mode("postgres://app:s3cret@db"), SslMode::Require);
        // Here a server may have no certificate.
        assert_eq!(mode("postgres://app:s3cret@localhost"), SslMode::Prefer);
        assert_eq!(
            mode("postgres://app:s3cret@db/?sslmode=disable"),
            SslMode::Disable
        );
    }
}
