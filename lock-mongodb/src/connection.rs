//! A driver client that is logged in to the primary, and the code that sends each request.
//!
//! The driver finds the members, follows a failover and pools its connections. But it has no socket
//! timeout, its futures must not be dropped, and it keeps its first password. So each request is a
//! detached task on the connection thread, and `Reconnecting` of lock-core replaces the client as a
//! whole when it is unresponsive or fails.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::BackendErrorCause::{Credentials, Tls};
use lock_core::backend::kit::{
    AbortOnDrop, Connect, CredentialsSource, LoginPauses, Logins, Open, Reconnecting, boxed,
};
use lock_core::backend::{
    BackendError, BackendErrorKind, Moment, SharedRuntime, plaintext_password,
};
use lock_record::{DetachedRequests, REQUEST_LIMIT, REQUESTS_AT_ONCE, send_over};
use mongodb::bson::{Document, doc};
use mongodb::event::EventHandler;
use mongodb::event::sdam::SdamEvent;
use mongodb::options::{ClientOptions, ServerAddress};
use mongodb::{Client, Collection, Database, ServerType};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::error::{
    NOT_PRIMARY, bad_tls_files, from_code, from_driver, needing, no_answer, no_primary,
    not_connected,
};
use crate::url::{Url, address};

/// The deployment of a backend. Clones share their client.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    client: Reconnecting<Connector>,
    pub(crate) runtime: SharedRuntime,
}

struct Connector {
    url: Url,
    logins: Logins,
    has_logged_in: AtomicBool,
}

pub(crate) struct Connection {
    pub(crate) target: Target,
    requests: DetachedRequests,
    _pings: AbortOnDrop,
}

/// The handles that a request needs.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) database: Database,
    pub(crate) collection: Collection<Document>,
    /// Whether the server has an oplog, which linearizable reads and change streams need.
    pub(crate) is_replicated: bool,
}

impl Server {
    pub(crate) fn new(
        url: Url,
        credentials: Option<CredentialsSource>,
    ) -> Result<Self, BackendError> {
        let in_url = url.settings.credential.as_ref();
        let has_password = credentials.is_some() || in_url.is_some_and(|it| it.password.is_some());
        if has_password && !url.has_tls() {
            let advice = "add tls=true to the URL, and also tlsCAFile if the server's certificate \
                          is from a private CA";
            plaintext_password::warn(&url.remote_hosts(), advice);
        }
        let no_thread = || BackendError::transient("cannot start the library's background thread");
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        let connector = Connector {
            url,
            logins: Logins::new(LoginPauses::default(), credentials),
            has_logged_in: AtomicBool::new(false),
        };
        let client = Reconnecting::on(runtime.clone(), connector);
        Ok(Self { client, runtime })
    }

    pub(crate) fn url(&self) -> &Url {
        &self.client.connector().url
    }

    pub(crate) async fn connect(&self) -> Result<Arc<Open<Connection>>, BackendError> {
        self.client.get().await.map_err(not_connected)
    }

    /// Runs `request` to completion, even if this future is dropped.
    pub(crate) async fn send<T: Send + 'static, R>(
        &self,
        request: impl FnOnce(Target) -> R,
    ) -> Result<T, BackendError>
    where
        R: Future<Output = Result<T, BackendError>> + Send + 'static,
    {
        let detached = |connection: Arc<Open<Connection>>| {
            // Boxed, because the driver's futures are large.
            let request = Box::pin(request(connection.target.clone()));
            async move {
                let answer = connection.requests.run(request).await?;
                answer.ok_or_else(no_answer)?.map_err(after_login)
            }
        };
        let answer = send_over(&self.client, &self.runtime, detached).await;
        answer.map_err(|error| self.url().explain(error))
    }

    /// Like [`send`](Self::send), for the next response of a stream, on the connection thread. Only
    /// a missing response affects the client's health: the stream's regular responses must not hide
    /// that other connections are unresponsive.
    pub(crate) async fn listen<T: Send + 'static>(
        &self,
        connection: &Arc<Open<Connection>>,
        next: impl Future<Output = Result<T, BackendError>> + Send + 'static,
    ) -> Result<T, BackendError> {
        let pending = self.client.pending_reply(connection, Moment::now());
        let answer = connection.requests.run(next).await?.ok_or_else(no_answer)?;
        pending.ignore();
        answer
    }

    /// Runs a command that requires permission for `actions`.
    pub(crate) async fn command(
        &self,
        command: Document,
        actions: &'static str,
    ) -> Result<Document, BackendError> {
        self.send(async move |it| {
            it.database
                .run_command(command)
                .await
                .map_err(needing(actions))
        })
        .await
    }
}

/// A new connection in the pool can fail to log in after a password or a certificate has changed.
/// The error is transient, so that the kit opens a client with the new ones.
fn after_login(error: BackendError) -> BackendError {
    match error.known_cause() {
        Some(Credentials) => error.with_kind(BackendErrorKind::Transient),
        // TLS can also fail in the middle of a response.
        Some(Tls) => error.with_kind(BackendErrorKind::Unknown),
        _ => error,
    }
}

impl Connect for Connector {
    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, BackendError> {
        let login = |credentials| self.log_in(credentials);
        self.logins.run(&self.url, login).await
    }

    fn is_usable(&self, _: &Connection) -> bool {
        true
    }

    fn hedge_after(&self) -> Option<Duration> {
        Some(Logins::PACE)
    }
}

impl Connector {
    async fn log_in(&self, login: Option<(String, String)>) -> Result<Connection, BackendError> {
        let mut options = self.options(login).await?;
        let (seeds, max_idle) = (options.hosts.clone(), options.max_idle_time);
        let (failures, mut failure) = mpsc::channel(1);
        let awaits_election = self.has_logged_in.load(Ordering::Relaxed);
        options.sdam_event_handler = Some(EventHandler::callback(move |event| {
            let _ = why_unreachable(&event, &seeds, awaits_election)
                .map(|error| failures.try_send(error));
        }));
        let client = Client::with_options(options).map_err(|error| match *error.kind {
            mongodb::error::ErrorKind::Io(_) => bad_tls_files(),
            _ => from_driver(error),
        })?;
        let database = client.database(&self.url.database);
        // After a failure the client is dropped too, so it is safe to drop this future.
        let hello = tokio::select! {
            hello = database.run_command(doc! { "hello": 1 }) => hello.map_err(from_driver)?,
            Some(error) = failure.recv() => return Err(error),
        };
        if !matches!(hello.get_bool("isWritablePrimary"), Ok(true)) {
            return Err(from_code(NOT_PRIMARY));
        }
        self.has_logged_in.store(true, Ordering::Relaxed);
        // Only mongos sends `msg`.
        let is_replicated = hello.contains_key("setName") || hello.contains_key("msg");
        Ok(Connection {
            _pings: AbortOnDrop(
                Handle::current().spawn(boxed(keep_open(database.clone(), max_idle))),
            ),
            target: Target {
                collection: database.collection(&self.url.collection),
                database,
                is_replicated,
            },
            requests: DetachedRequests::default(),
        })
    }

    async fn options(
        &self,
        login: Option<(String, String)>,
    ) -> Result<ClientOptions, BackendError> {
        self.url.check_files()?;
        let mut settings = self.url.settings.clone();
        if let Some((user, password)) = login {
            let credential = settings.credential.get_or_insert_default();
            credential.username = Some(user)
                .filter(|it| !it.is_empty())
                .or(credential.username.take());
            credential.password = Some(password);
            credential.source.clone_from(&self.url.login_database);
        }
        // This looks up the SRV record, if the URL has one.
        let mut options = ClientOptions::parse(settings).await.map_err(from_driver)?;
        // No request has to wait for another request's login.
        let at_once = u32::try_from(REQUESTS_AT_ONCE).ok();
        (options.max_pool_size, options.max_connecting) = (at_once, at_once);
        // lock-core does the retries, and limits them while a store is failing.
        options.retry_reads = Some(false);
        // The driver does not notice that a proxy has closed an idle connection until it uses it.
        options
            .max_idle_time
            .get_or_insert(REQUEST_LIMIT.saturating_mul(3));
        Ok(options)
    }
}

/// Pings the server so that one connection never reaches the idle timeout. Otherwise each renewal
/// with a long ttl would need a login, and a password change would lose the lock.
async fn keep_open(database: Database, max_idle: Option<Duration>) {
    while let Some(limit) = max_idle.filter(|it| !it.is_zero()) {
        sleep(limit.div_f64(2.0).max(Logins::PACE)).await;
        // Ignore errors: the next request detects a fault itself.
        let _ = database.run_command(doc! { "ping": 1 }).await;
    }
}

/// The error for a login, once the driver has tried each server and has found no primary. The
/// driver itself would keep trying for 30 s, and then report a timeout without a structured cause.
///
/// `awaits_election` is set if the backend has logged in before. It then waits for a new primary,
/// because its callers would otherwise keep opening new clients during a failover.
fn why_unreachable(
    event: &SdamEvent,
    seeds: &[ServerAddress],
    awaits_election: bool,
) -> Option<BackendError> {
    let SdamEvent::TopologyDescriptionChanged(change) = event else {
        return None;
    };
    let servers = change.new_description.servers();
    if servers.is_empty() && !change.previous_description.servers().is_empty() {
        let error = BackendError::permanent("the URL's hosts are not members of one replica set");
        return Some(error.with_advice("correct the hosts or the option replicaSet in the URL"));
    }
    let (silent, answered): (Vec<_>, Vec<_>) = servers
        .values()
        .partition(|server| server.server_type() == ServerType::Unknown);
    let errors: Option<Vec<_>> = silent.iter().map(|server| server.error()).collect();
    let errors = errors.filter(|_| !change.new_description.has_writable_server())?;
    // After a rejected login, the driver considers the primary down. Prefer that error, because a
    // member that is really down says nothing about the settings.
    let is_permanent = |error: &BackendError| error.kind() == BackendErrorKind::Permanent;
    let errors = errors.into_iter().zip(&silent).map(|(error, server)| {
        let error = from_driver(error.clone());
        if is_permanent(&error) || seeds.contains(server.address()) {
            return error;
        }
        let member = address(server.address());
        let error = error.with_prefix(format_args!("cannot reach replica set member {member}"));
        error.with_advice("make that address reachable, or add directConnection=true to the URL")
    });
    match errors.max_by_key(is_permanent) {
        Some(error) if is_permanent(&error) || answered.is_empty() => Some(error),
        _ => (!awaits_election && !answered.is_empty()).then(no_primary),
    }
}

impl fmt::Display for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}
