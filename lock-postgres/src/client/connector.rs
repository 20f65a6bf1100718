//! Where the database is, and how to connect to it.

use std::any::TypeId;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use futures_util::stream::{self, StreamExt as _};
use lock_core::backend::force::Finding;
use lock_core::backend::kit::{
    CredentialsSource, LoginPauses, LoginTimeout, Resolver, boxed, first_to_answer,
};
use lock_core::backend::plaintext_password;
use lock_core::backend::{BackendError, BackendErrorCause};
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{Client, Config, Error, NoTls, Socket};

use super::answers::{cause, connect_failed, is_about_tls};
use super::connection::{ClientConnection, Messages};
use super::writable::is_writable;
use super::{direct, hosts, tls};
use crate::driver::{CONNECT_TIMEOUT, Connection, Driver, LOGIN_TIMEOUT, OnMessage};
use crate::error::{code, read_only};
use crate::statement::{Login, READ_ONLY_CHECKS};
use crate::url::{Mode, PasswordFile, Settings};

/// How long a connection may be idle before TCP sends keepalive probes, unless the URL says
/// otherwise.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The default of the client, which is too long for firewalls between client and server.
const CLIENT_KEEPALIVE: Duration = Duration::from_hours(2);

/// A connection that receives nothing for this long counts as lost, unless the URL says otherwise.
/// A server that is merely slow still acknowledges packets, but a congested network may need
/// seconds.
const LOST_AFTER: Duration = Duration::from_secs(10);

/// The advice on how to enable TLS.
const ENCRYPTION: &str = "add sslmode=require to the URL";

type Opened = (Client, Messages);
type Opening = BoxFuture<'static, Result<Opened, Error>>;

/// Connects with one TLS library.
pub(super) type Connect = dyn Fn(Config) -> Result<Opening, BackendError> + Send + Sync;

/// Opens connections to a database. It prints only its hosts, because the configuration contains a
/// password.
pub(crate) struct Connector {
    config: Config,
    connect: Box<Connect>,
    /// The mode to retry with if the server rejects the login with or without TLS. Unlike in libpq,
    /// a failed handshake is not retried: one reset would leave a connection unencrypted.
    second_mode: Option<SslMode>,
    credentials: Option<CredentialsSource>,
    password_file: Option<PasswordFile>,
    /// The login timeout for one address.
    login_timeout: LoginTimeout,
    /// The backoff between failed logins. Only this driver has one, because the application's pool
    /// may have different settings at its next login.
    pauses: LoginPauses,
    /// The index of the host that responded last.
    last_host: AtomicUsize,
}

impl Connector {
    pub(crate) fn from_url(
        settings: Settings,
        credentials: Option<CredentialsSource>,
    ) -> Result<Self, BackendError> {
        let (mut config, security) = (settings.config, settings.security);
        let encrypted = tls::for_url(&security)?;
        let (mode, second_mode) = match (&encrypted, security.mode) {
            (None, _) => (SslMode::Disable, None),
            (_, Mode::Allow) => (SslMode::Disable, Some(SslMode::Require)),
            // A server that fails the check against `sslrootcert` must not get the password.
            (_, Mode::Prefer) if security.authorities.is_some() => (SslMode::Prefer, None),
            (_, Mode::Prefer) => (SslMode::Prefer, Some(SslMode::Disable)),
            _ => (SslMode::Require, None),
        };
        config.ssl_mode(mode);
        let file = settings.password_file;
        let in_file = |host: &Config| file.as_ref().and_then(|file| password_in(file, host));
        let has_password =
            credentials.is_some() || hosts::split(&config).iter().any(|it| in_file(it).is_some());
        warn_if_exposed(&exposed(&config, has_password));
        Ok(Self {
            second_mode,
            credentials,
            password_file: file,
            ..Self::new(config, encrypted.unwrap_or_else(tls::unencrypted))
        })
    }

    pub(crate) fn from_config<T>(mut config: Config, tls: T) -> Self
    where
        T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        T::Stream: Send + Sync,
        T::TlsConnect: Send + Sync,
        <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        let exposed = exposed(&config, false);
        let has_tls = TypeId::of::<T>() != TypeId::of::<NoTls>();
        if has_tls && config.get_ssl_mode() == SslMode::Prefer && !exposed.is_empty() {
            // Otherwise a server without TLS, or an attacker in its place, would get the password.
            config.ssl_mode(SslMode::Require);
        } else {
            warn_if_exposed(&exposed);
        }
        Self::new(config, with_tls(move || Ok(tls.clone())))
    }

    fn new(mut config: Config, connect: Box<Connect>) -> Self {
        if config.get_application_name().is_none() {
            config.application_name("fencelock");
        }
        let login_timeout = match config.get_connect_timeout() {
            Some(limit) => LoginTimeout::fixed(*limit),
            None => LoginTimeout::growing(LOGIN_TIMEOUT),
        };
        if config.get_tcp_user_timeout().is_none() {
            config.tcp_user_timeout(LOST_AFTER);
        }
        if config.get_keepalives_idle() == CLIENT_KEEPALIVE {
            config.keepalives_idle(KEEPALIVE);
        }
        if config.get_keepalives_interval().is_none() {
            config.keepalives_interval(LOST_AFTER);
        }
        // Skip standbys among the hosts, because they cannot grant locks.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        Self {
            config,
            connect,
            second_mode: None,
            credentials: None,
            password_file: None,
            login_timeout,
            pauses: LoginPauses::default(),
            last_host: AtomicUsize::new(0),
        }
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
        let (mut host, mut hints) = (host.clone(), Vec::new());
        if let Some(file) = &self.password_file
            && let Some(password) = password_in(file, &host)
        {
            host.password(password);
            hints.push(format!("is from {}", file.0));
        }
        // An application that provides the password can describe it better.
        let password = host.get_password().filter(|_| self.credentials.is_none());
        if password
            .and_then(<[u8]>::last)
            .is_some_and(u8::is_ascii_whitespace)
        {
            hints.push("ends in a space".to_owned());
        }
        self.open_addresses(&host).await.map_err(|error| {
            let error = without_misplaced_password(error, host.get_user());
            if hints.is_empty() || error.known_cause() != Some(BackendErrorCause::Credentials) {
                return error;
            }
            error.with_advice(format!("check the password, which {}", hints.join(" and ")))
        })
    }

    /// Logs in at the first address of `host` that responds.
    async fn open_addresses(&self, host: &Config) -> Result<Opened, BackendError> {
        let Some(name) = hosts::name_to_look_up(host) else {
            return boxed(self.log_in(host.clone())).await;
        };
        let resolver = Resolver::default();
        let addresses = resolver.resolve(name, hosts::port(host, 0), self.connect_timeout());
        let addresses = addresses.map(|found| found.map_err(|error| self.cannot_connect(&error)));
        let addresses = self.in_time(addresses).await?;
        let open = |address: SocketAddr| {
            let mut host = host.clone();
            // tokio-postgres does not accept an IPv6 zone ID, but finds it by resolving the name.
            if !matches!(address, SocketAddr::V6(address) if address.scope_id() != 0) {
                host.hostaddr(address.ip());
            }
            boxed(self.log_in(host))
        };
        self.first_to_answer(&addresses, open).await
    }

    /// A text that identifies the server at `host`. `None` for a standby.
    async fn primary_at(&self, mut host: Config) -> Result<Option<String>, BackendError> {
        host.target_session_attrs(TargetSessionAttrs::Any);
        let (client, messages) = self.open_host(&host).await?;
        let connection = ClientConnection::start(client, messages, Box::new(|_, _| {}));
        let connection = direct::set_up(connection, self.login()).await?;
        let [_, is_read_only] = READ_ONLY_CHECKS;
        let query = format!(
            "SELECT date_part('epoch', pg_postmaster_start_time())::text \
             WHERE ({is_read_only}) = 'off'"
        );
        let row = connection.query(&query).await?.pop();
        Ok(row.and_then(|row| row.text(0).map(str::to_owned)))
    }

    async fn first_to_answer<A: Clone, T, F: Future<Output = Result<T, BackendError>>>(
        &self,
        addresses: &[A],
        open: impl Fn(A) -> F,
    ) -> Result<T, BackendError> {
        let opened = first_to_answer(addresses, self.connect_timeout(), open, is_wrong_password);
        let no_host = || self.cannot_connect(&"no host is configured");
        opened.await.map_err(|last| last.unwrap_or_else(no_host))
    }

    async fn log_in(&self, mut address: Config) -> Result<Opened, BackendError> {
        // The server has no TLS on a Unix socket.
        let is_socket = hosts::names(&address).iter().all(|it| it.starts_with('/'));
        if is_socket {
            address.ssl_mode(SslMode::Disable);
        }
        if address.get_connect_timeout().is_none() {
            // This limits only the TCP handshake.
            address.connect_timeout(self.login_timeout.step());
        }
        let login = async {
            let mut error = match self.log_in_once(address.clone()).await? {
                Ok(opened) => return Ok(opened),
                Err(error) => error,
            };
            let mut why = cause(&error);
            if is_about_tls(&error) && self.second_mode == Some(SslMode::Disable) {
                why.push_str(": if TLS keeps failing, sslmode=disable connects without encryption");
            }
            let is_rejected = error
                .code()
                .is_some_and(|it| it.code() == code::INVALID_AUTHORIZATION);
            if let Some(mode) = self.second_mode.filter(|_| is_rejected && !is_socket) {
                address.ssl_mode(mode);
                error = match self.log_in_once(address).await? {
                    Ok(opened) => return Ok(opened),
                    Err(error) => error,
                };
                if cause(&error) != why {
                    why = format!("{why}; then: {}", cause(&error));
                }
            }
            Err(connect_failed(
                &self.to_string(),
                &why,
                error,
                self.credentials.is_some(),
            ))
        };
        let timed_out = |limit| self.no_answer(limit);
        self.login_timeout.run(login, timed_out).await
    }

    /// Logs in with one TLS mode. After the inner error, another mode may work.
    async fn log_in_once(
        &self,
        mut address: Config,
    ) -> Result<Result<Opened, Error>, BackendError> {
        let needs_writes = address.get_target_session_attrs() == TargetSessionAttrs::ReadWrite;
        address.target_session_attrs(TargetSessionAttrs::Any);
        let (client, mut messages) = match (self.connect)(address)?.await {
            Ok(opened) if needs_writes => opened,
            result => return Ok(result),
        };
        match is_writable(&client, &mut messages).await {
            Ok(true) => Ok(Ok((client, messages))),
            Ok(false) => Err(read_only(self)),
            Err(error) => Ok(Err(error)),
        }
    }

    fn login(&self) -> Login {
        Login::new(self.config.get_options())
    }

    /// Applies a timeout to a step before or after the login.
    async fn in_time<T>(
        &self,
        step: impl Future<Output = Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        let limit = self.login_timeout.get();
        let timed_out = |_| self.no_answer(limit);
        tokio::time::timeout(limit, step).await.map_err(timed_out)?
    }

    fn no_answer(&self, limit: Duration) -> BackendError {
        self.cannot_connect(&format_args!("no response within {limit:?}"))
    }

    fn cannot_connect(&self, why: &dyn fmt::Display) -> BackendError {
        BackendError::transient(format!("cannot connect to {self}: {why}"))
    }
}

#[async_trait]
impl Driver for Connector {
    fn connect_timeout(&self) -> Duration {
        let timeout = self.config.get_connect_timeout();
        timeout.copied().unwrap_or(CONNECT_TIMEOUT)
    }

    fn diagnose_tls(&self) -> Finding {
        let hosts = hosts::names(&self.config);
        // The server has no TLS on a Unix socket.
        let has_tcp = hosts.iter().any(|host| !host.starts_with('/'));
        let is_required = has_tcp && self.config.get_ssl_mode() == SslMode::Require;
        Finding::tls(
            is_required,
            hosts.iter().all(|host| is_local(host)),
            ENCRYPTION,
        )
    }

    async fn diagnose_hosts(&self) -> Vec<Finding> {
        let hosts = self.authenticated().await.map(|it| hosts::split(&it));
        let hosts = hosts.ok().filter(|it| it.len() > 1).unwrap_or_default();
        let asked = hosts.into_iter().map(|host| async move {
            let name = format!("{}:{}", hosts::names(&host).concat(), hosts::port(&host, 0));
            (name, self.in_time(boxed(self.primary_at(host))).await)
        });
        Finding::of_hosts(join_all(asked).await)
    }

    /// Starts with the host that responded last.
    async fn open(&self, on_message: OnMessage) -> Result<Box<dyn Connection>, BackendError> {
        let hosts = hosts::split(&self.authenticated().await?);
        let mut hosts: Vec<_> = hosts.iter().enumerate().collect();
        hosts.rotate_left(self.last_host.load(Ordering::Relaxed));
        let open = |(index, host)| async move { Ok((index, self.open_host(host).await?)) };
        let login = self.first_to_answer(&hosts, open);
        let (index, (client, messages)) = self.pauses.run(self, login).await?;
        self.last_host.store(index, Ordering::Relaxed);
        let connection = ClientConnection::start(client, messages, on_message);
        let set_up = direct::set_up(connection, self.login());
        let failed = |failure| self.cannot_connect(&BackendError::from(failure));
        self.in_time(set_up.map(|result| result.map_err(failed)))
            .await
    }
}

impl fmt::Display for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = hosts::names(&self.config);
        for (index, name) in names.iter_mut().enumerate() {
            *name = format!("{name}:{}", hosts::port(&self.config, index));
        }
        f.write_str(&names.join(", "))
    }
}

/// The server's error quotes the name of a user that it rejects. With an encoded colon, as in
/// `user%3Apassword@host`, that name contains the password.
fn without_misplaced_password(error: BackendError, user: Option<&str>) -> BackendError {
    let is_from_server = error.client_error().is_some_and(|source| {
        let source = source.downcast_ref::<tokio_postgres::Error>();
        source.is_some_and(|it| it.as_db_error().is_some())
    });
    if !is_from_server || !user.is_some_and(|user| user.contains(':')) {
        return error;
    }
    let text = "the server rejects the login of a user with a colon in its name";
    BackendError::new(error.kind(), text)
        .with_cause(error.known_cause())
        .with_advice(
            "in a URL, separate the user from the password with a literal `:`, not with %3A",
        )
}

/// The hosts that may be sent a password without encryption.
fn exposed(config: &Config, has_credentials: bool) -> Vec<String> {
    let has_password = has_credentials || config.get_password().is_some();
    if config.get_ssl_mode() == SslMode::Require || !has_password {
        return Vec::new();
    }
    let mut hosts = hosts::names(config);
    hosts.retain(|host| !is_local(host));
    hosts
}

fn is_local(host: &str) -> bool {
    // A Unix socket has a path.
    host.starts_with('/') || plaintext_password::is_local(host)
}

fn warn_if_exposed(hosts: &[String]) {
    plaintext_password::warn(hosts, ENCRYPTION);
}

/// The password for one host, if its settings have none.
fn password_in(file: &PasswordFile, host: &Config) -> Option<Vec<u8>> {
    if host.get_password().is_some() {
        return None;
    }
    let name = match host.get_hosts().first()? {
        tokio_postgres::config::Host::Tcp(name) => name.clone(),
        #[cfg(unix)]
        tokio_postgres::config::Host::Unix(path) => path.display().to_string(),
    };
    file.find(
        &name,
        hosts::port(host, 0),
        host.get_dbname(),
        host.get_user(),
    )
}

/// Whether an error of [`connect_failed`] is about the password. If so, the password is not sent to
/// any other host.
fn is_wrong_password(error: &BackendError) -> bool {
    // `without_misplaced_password` has removed the source.
    if error.client_error().is_none() {
        return error.known_cause() == Some(BackendErrorCause::Credentials);
    }
    let cause = error
        .client_error()
        .and_then(|it| it.downcast_ref::<Error>());
    cause
        .and_then(Error::code)
        .is_some_and(|it| it.code() == code::INVALID_PASSWORD)
}

/// Connects with the TLS library that `tls` returns for each connection.
pub(super) fn with_tls<T>(
    tls: impl Fn() -> Result<T, BackendError> + Send + Sync + 'static,
) -> Box<Connect>
where
    T: MakeTlsConnect<Socket> + Send + 'static,
    T::Stream: Send + Sync,
    T::TlsConnect: Send + Sync,
    <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
{
    Box::new(move |config| {
        let tls = tls()?;
        Ok(Box::pin(async move {
            let (client, mut connection) = config.connect(tls).await?;
            let messages = stream::poll_fn(move |context| connection.poll_message(context));
            Ok((client, messages.boxed()))
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(url: &str) -> Config {
        url.parse().unwrap()
    }

    #[test]
    fn a_server_prints_its_hosts_and_no_password() {
        let printed = |url| Connector::from_config(config(url), NoTls).to_string();
        assert_eq!(
            printed("postgres://app:s3cret@one:1,two:2/shop"),
            "one:1, two:2"
        );
        assert_eq!(
            printed("host=/run/postgresql user=app"),
            "/run/postgresql:5432"
        );
        assert_eq!(
            printed("host=db hostaddr=10.0.0.1 user=app"),
            "10.0.0.1:5432"
        );
    }

    #[test]
    fn a_password_is_exposed_on_a_network_without_encryption() {
        assert_eq!(exposed(&config("postgres://app@db"), true), ["db"]);
        let exposed = |url| exposed(&config(url), false);
        assert_eq!(exposed("postgres://app:s3cret@db,localhost"), ["db"]);
        let hosts = "host=localhost,db hostaddr=10.0.0.1,127.0.0.1 password=s3cret";
        assert_eq!(exposed(hosts), ["10.0.0.1"]);
        assert!(exposed("host=/run/postgresql password=s3cret").is_empty());
        assert!(exposed("postgres://app@db").is_empty());
        assert!(exposed("postgres://app:s3cret@db/?sslmode=require").is_empty());
    }

    #[cfg(feature = "tls-ring")]
    #[test]
    fn a_password_is_sent_encrypted_if_the_application_passes_tls() {
        let mode = |url| {
            let tls = lock_tls::client_config().unwrap();
            let tls = tokio_postgres_rustls::MakeRustlsConnect::new(tls);
            Connector::from_config(config(url), tls)
                .config
                .get_ssl_mode()
        };
        assert_eq!(mode("postgres://app:s3cret@db"), SslMode::Require);
        // Here a server may have no certificate.
        assert_eq!(mode("postgres://app:s3cret@localhost"), SslMode::Prefer);
        let disabled = "postgres://app:s3cret@db/?sslmode=disable";
        assert_eq!(mode(disabled), SslMode::Disable);
    }
}
