//! The client of the tiny store, with one flaw or none.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::kit::LoginPauses;
use lock_core::{BackendError, BackendErrorKind, Moment};
use lock_testkit::deployment::{Password, User};
use tokio::net::TcpStream;
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::{sleep, timeout};

use super::server::{Store, Wire};
use crate::broken::Broken;

/// How long a login, and the silence of a listening connection, may last.
const LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientFlaw {
    Nothing,
    KeepsSilentConnections,
    ListensInSilence,
    UsesClosedConnections,
    CallsUnsentRequestsUnknown,
    TriesOneAddress,
    WaitsForALoginForever,
    BeginsWithTheFirstAddress,
    StaysAtADemotedServer,
    ListensToADemotedServer,
    ReadsThePasswordOnce,
    PrintsThePassword,
    RepeatsRenewalsAfterAPause,
    WaitsBrieflyForAnswers,
    WaitsForAnAbandonedLogin,
    ClosesAfterARefusal,
    CallsUnansweredRequestsUnapplied,
    /// It still declares `merged_renewals`.
    RenewsOneByOne,
    /// Its account may write on a read-only server, and it does not ask for the role.
    WritesToADemotedServer,
    /// After a restore, its tokens follow the restored data and not a clock.
    TrustsRestoredTokens,
    CallsAWrongPasswordTransient,
    LogsInForEachCall,
    /// It does not declare `resends`.
    RepeatsReleases,
    /// It sends a failed attempt again before its next call, and does not declare `resends`.
    QueuesFailedAttempts,
}
use ClientFlaw::*;

/// Clones are the same client. It keeps one connection for requests, and opens one for each
/// concurrent request and each subscription.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) store: Arc<Store>,
    pub(super) flaw: ClientFlaw,
    ports: Vec<u16>,
    /// The index of the port that worked last.
    working: Arc<AtomicUsize>,
    has_unfinished_login: Arc<AtomicBool>,
    password: Arc<dyn Fn() -> String + Send + Sync>,
    /// Whether the next login may have another password.
    has_password_source: bool,
    pauses: LoginPauses,
    /// When the server has last refused a permission.
    denied: Arc<Mutex<Option<Moment>>>,
    wire: Arc<AsyncMutex<Option<Wire>>>,
    failed_attempt: Arc<Mutex<Option<String>>>,
    pub(super) last_request: Arc<Mutex<Moment>>,
}

impl Client {
    pub(super) async fn connect(
        store: &Arc<Store>,
        ports: &[u16],
        password: Option<Password>,
        flaw: ClientFlaw,
    ) -> Result<Self, BackendError> {
        let client = Self::lazy(store, ports, password, flaw);
        *client.wire.lock().await = Some(client.open().await?);
        Ok(client)
    }

    pub(super) fn lazy(
        store: &Arc<Store>,
        ports: &[u16],
        password: Option<Password>,
        flaw: ClientFlaw,
    ) -> Self {
        let has_password_source = password.is_some();
        let first = password.as_ref().map(Password::get).unwrap_or_default();
        let password = password.filter(|_| flaw != ReadsThePasswordOnce);
        Self {
            has_password_source,
            pauses: LoginPauses::default(),
            store: Arc::clone(store),
            flaw,
            ports: ports.to_vec(),
            working: Arc::default(),
            has_unfinished_login: Arc::default(),
            password: Arc::new(move || password.as_ref().map_or(first.clone(), Password::get)),
            wire: Arc::default(),
            failed_attempt: Arc::default(),
            denied: Arc::default(),
            last_request: Arc::new(Mutex::new(Moment::now())),
        }
    }

    pub(super) fn with_user(mut self, user: User) -> Self {
        self.password = Arc::new(move || user.credentials().into_inner().unwrap().1);
        self
    }

    async fn open(&self) -> Result<Wire, BackendError> {
        // Each concurrent request logs in, so the next one in the same pause is refused.
        let is_pausing = self.denied.lock().unwrap().as_mut().is_some_and(|last| {
            let is_recent = last.elapsed() < 2 * LIMIT;
            if !is_recent {
                *last = Moment::now();
            }
            is_recent
        });
        match self.flaw {
            LogsInForEachCall => self.log_in().await,
            _ if is_pausing => Err(BackendError::transient("denied")),
            _ => self.pauses.run("tiny", self.log_in()).await,
        }
    }

    /// Logs in at the primary.
    async fn log_in(&self) -> Result<Wire, BackendError> {
        if self.has_unfinished_login.swap(true, Ordering::SeqCst)
            && self.flaw == WaitsForAnAbandonedLogin
        {
            std::future::pending::<()>().await;
        }
        let (working, all) = (self.working.load(Ordering::SeqCst), self.ports.len());
        let (first, count, limit) = match self.flaw {
            TriesOneAddress => (0, 1, LIMIT),
            BeginsWithTheFirstAddress => (0, all, LIMIT),
            WaitsForALoginForever => (working, all, Duration::MAX),
            _ => (working, all, LIMIT),
        };
        let login = format!("login {}", (self.password)());
        for index in (first..first + count).map(|index| index % all) {
            let opened = timeout(limit, async {
                let stream = TcpStream::connect(("127.0.0.1", self.ports[index])).await;
                let mut wire = Wire::new(stream.ok()?);
                Some((wire.ask(&login).await?, wire))
            });
            let is_final = !self.has_password_source && self.flaw != CallsAWrongPasswordTransient;
            match opened.await {
                Ok(Some((answer, wire))) if answer == "ok" => {
                    self.working.store(index, Ordering::SeqCst);
                    self.has_unfinished_login.store(false, Ordering::SeqCst);
                    return Ok(wire);
                }
                Ok(Some((answer, _))) if answer == "refused" && is_final => {
                    return Err(BackendError::permanent("the password is refused"));
                }
                _ => {}
            }
        }
        Err(match self.flaw {
            CallsUnsentRequestsUnknown => BackendError::unknown("no login"),
            ClosesAfterARefusal => BackendError::new(BackendErrorKind::Closed, "no login"),
            PrintsThePassword => BackendError::transient(format!("{login} has failed")),
            _ => BackendError::transient("no login"),
        })
    }

    /// Has the server run `job`. `text` stands for it on the wire. With `is_repeated`, the request
    /// is sent again if its connection breaks.
    pub(super) async fn call<
        T: Send + 'static,
        F: Future<Output = Result<T, BackendError>> + Send + 'static,
    >(
        &self,
        text: String,
        is_repeated: bool,
        job: impl Fn(Broken) -> F + Send + Sync + 'static,
    ) -> Result<T, BackendError> {
        let result = Arc::new(Mutex::new(None));
        let request = {
            let (mut jobs, result) = (self.store.jobs.lock().unwrap(), Arc::clone(&result));
            jobs.push(Arc::new(move |backend| {
                let (job, result) = (job(backend), Arc::clone(&result));
                Box::pin(async move {
                    let answer = job.await;
                    *result.lock().unwrap() = Some(answer);
                })
            }));
            let verb = if self.flaw == WritesToADemotedServer {
                "force"
            } else {
                "run"
            };
            format!("{verb} {} {text}", jobs.len() - 1)
        };
        *self.last_request.lock().unwrap() = Moment::now();
        let failed_attempt = self.failed_attempt.lock().unwrap().take();
        if let Some(attempt) = failed_attempt {
            let _ = self.send(&attempt).await;
        }
        match self.send(&request).await {
            Err(error) if self.flaw == QueuesFailedAttempts && text.starts_with("acquire") => {
                *self.failed_attempt.lock().unwrap() = Some(request);
                return Err(error);
            }
            Err(error) if is_repeated && error.may_have_been_applied() => {
                self.send(&request).await.map_err(|_| error)?;
            }
            sent => sent?,
        }
        result.lock().unwrap().take().unwrap()
    }

    async fn send(&self, request: &str) -> Result<(), BackendError> {
        let (mut shared, mut extra) = (self.wire.try_lock(), None);
        let slot = shared.as_deref_mut().unwrap_or(&mut extra);
        // The connection closes with this call, unless it is put back.
        let is_usable = |wire: &Wire| self.flaw == UsesClosedConnections || !wire.is_closed();
        let mut wire = match slot.take().filter(is_usable) {
            Some(wire) => Some(wire),
            None => Some(self.open().await?),
        };
        let (place, limit) = match self.flaw {
            KeepsSilentConnections => {
                *slot = wire.take();
                (&mut *slot, Duration::MAX)
            }
            WaitsBrieflyForAnswers | CallsUnansweredRequestsUnapplied => {
                (&mut wire, Duration::from_millis(700))
            }
            _ => (&mut wire, Duration::MAX),
        };
        let answer = timeout(limit, place.as_mut().unwrap().ask(request)).await;
        let answer = answer.ok().flatten();
        let answer = answer.ok_or_else(|| match self.flaw {
            CallsUnansweredRequestsUnapplied => BackendError::transient("no answer"),
            _ => BackendError::unknown("no answer"),
        })?;
        *self.denied.lock().unwrap() = (answer == "denied").then(Moment::now);
        let wire = place.take();
        *slot = wire.filter(|_| answer == "ok" || self.flaw == StaysAtADemotedServer);
        match answer.as_str() {
            "ok" => Ok(()),
            _ => Err(BackendError::transient(answer)),
        }
    }

    pub(super) async fn open_listening(&self) -> Result<Wire, BackendError> {
        let mut wire = self.open().await?;
        let answer = timeout(LIMIT, wire.ask("listen")).await.ok().flatten();
        answer.ok_or_else(|| BackendError::transient("not subscribed"))?;
        Ok(wire)
    }

    /// Wakes the subscriber after the release of any lock, and after a reconnect.
    pub(super) async fn listen(self, mut wire: Wire, woken: Arc<Notify>) {
        let limit = match self.flaw {
            ListensInSilence => Duration::MAX,
            _ => LIMIT,
        };
        loop {
            let message = timeout(limit, wire.receive()).await.ok().flatten();
            match message.as_deref() {
                Some("ok") => continue,
                Some("read-only") if self.flaw == ListensToADemotedServer => continue,
                Some("wake") => {}
                _ => {
                    wire = loop {
                        match self.open_listening().await {
                            Ok(wire) => break wire,
                            Err(_) => sleep(Duration::from_millis(200)).await,
                        }
                    }
                }
            }
            woken.notify_one();
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client({:?})", self.flaw)
    }
}
