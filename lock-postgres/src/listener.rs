//! Waking waiters. A process keeps one connection for this while its tasks wait.
//!
//! | Channel | Payload | Wakes |
//! |---|---|---|
//! | `fencelock_` and the number of one process | a key's hash, a space and a place | that process's waiters, up to that place in the queue |
//! | `fencelock` | a key's hash | all subscribers. Only this message wakes those outside the queue, such as standbys |
//! | `fencelock` | the hash, a space and 0 | nobody. The sender's next message for this key wakes only subscribers that are not in the queue |
//!
//! The server wakes every listening session for each release of any lock. So a process that needs
//! no wake-up stops listening if messages keep arriving, and keeps the connection. That is a
//! process without waiters, or with only standbys that are far back in their queues. Such a standby
//! learns from its attempts, once a second, when it has moved up.
//!
//! The session also holds a shared advisory lock, its *presence lock*. The server releases the
//! presence lock when the process dies, because an idle session notices a closed connection
//! immediately. An attempt that waits inside the server checks the presence lock before it grants
//! the lock: see `locks/parking.rs`.

mod probe;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use lock_core::backend::kit::{AbortOnDrop, Backoff, Subscribers, boxed, lock, warn};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, SharedRuntime, Wakeup};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use self::probe::Probe;
use crate::connections::{Route, Server, Session};
use crate::database::Database;
use crate::driver::OnMessage;
use crate::error::Failure;
use crate::request::Request;
use crate::row::Row;
use crate::statement::{self, Layout, hash};

/// How often the connection is checked while there are waiters, and the timeout of that check. The
/// connection is closed after one to two of these intervals without a waiter.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How many messages in a row a process that needs none ignores before it stops listening. Its own
/// release sends two, and it may wait again right after that.
const IGNORED_MESSAGES: u32 = 2;

/// How many standbys at the front of a queue need wake-ups. The second one covers a first one that
/// stops together with the leader.
const LISTENING_STANDBYS: u64 = 2;

/// The upper half of the number of each presence lock: "fenc" in ASCII. The lower half is the
/// number of the listener's channel.
const PRESENCE_CLASS: i64 = 0x6665_6e63 << 32;

/// The payload of the messages for `key`. Keys with the same payload wake each other's waiters,
/// which is harmless.
pub(crate) fn payload(key: &LockKey) -> String {
    format!("{:016x}", hash(key.as_str().as_bytes()))
}

/// The waiters of a backend.
#[derive(Clone)]
pub(crate) struct Listener(Arc<Waiters>);

struct Waiters {
    server: Server,
    /// The database of the locks, if the application has given `server` a separate URL.
    locks: Option<Arc<Database>>,
    runtime: SharedRuntime,
    subscribers: Subscribers<Subscriber>,
    /// The number of this listener's channel. Processes with the same number get needless messages.
    channel: u32,
    /// The task that owns the connection.
    task: Mutex<Option<AbortOnDrop>>,
    listening: watch::Sender<Listening>,
    /// Tells the task that it may have to stop or resume listening.
    demand_changed: Arc<Notify>,
    /// Whether listening works, apart from outages. `None` before the first attempt.
    is_listening: Mutex<Option<bool>>,
    /// Whether the server has granted the presence lock to the current connection.
    is_present: AtomicBool,
    /// Whether the server is behind a pooler, in which case listening is not retried.
    is_pooled: AtomicBool,
    was_used: AtomicBool,
}

struct Subscriber {
    place: Option<i64>,
    /// Whether this is a standby that is far back in its queue.
    is_far_back: AtomicBool,
    /// Whether it was far back, and has not been woken since it has moved up.
    has_moved_up: AtomicBool,
    /// Keeps the task alive.
    _listener: Listener,
}

fn need_wakeups(subscribers: &Subscribers<Subscriber>) -> bool {
    subscribers.any(|subscriber| !subscriber.is_far_back.load(Ordering::Relaxed))
}

/// Whether notifications are being received. `None` while connecting, and while listening is
/// paused.
type Listening = Option<Result<(), BackendError>>;

fn pooled() -> BackendError {
    let text = "a connection pooler does not forward wake-ups (LISTEN/NOTIFY): pass the URL of \
         the PostgreSQL server itself to `with_listener` or `--wakeup-url`";
    BackendError::new(BackendErrorKind::Unsupported, text)
}

impl Listener {
    pub(crate) fn new(
        server: Server,
        runtime: SharedRuntime,
        locks: Option<Arc<Database>>,
    ) -> Self {
        Self(Arc::new(Waiters {
            server,
            locks,
            runtime,
            subscribers: Subscribers::default(),
            channel: fastrand::u32(..1_000_000),
            task: Mutex::default(),
            listening: watch::Sender::new(None),
            demand_changed: Arc::default(),
            is_listening: Mutex::default(),
            is_present: AtomicBool::new(false),
            is_pooled: AtomicBool::new(false),
            was_used: AtomicBool::new(false),
        }))
    }

    /// Whether listening works, apart from outages. `None` before the first attempt.
    pub(crate) fn is_listening(&self) -> Option<bool> {
        *lock(&self.0.is_listening)
    }

    pub(crate) fn has_own_url(&self) -> bool {
        self.0.locks.is_some()
    }

    pub(crate) fn channel(&self) -> u32 {
        self.0.channel
    }

    /// The number of the presence lock, while the listener holds it.
    pub(crate) fn presence(&self) -> Option<i64> {
        let is_present = self.0.is_present.load(Ordering::Relaxed);
        is_present.then(|| self.0.presence_lock())
    }

    /// Records how many waiters are `ahead` of the standby with `place`.
    pub(crate) fn note_standby(&self, key: &LockKey, place: i64, ahead: u64) {
        let is_far_back = ahead >= LISTENING_STANDBYS;
        self.0.subscribers.for_key(&payload(key), |subscriber| {
            if subscriber.place == Some(place) {
                let was_far_back = subscriber.is_far_back.swap(is_far_back, Ordering::Relaxed);
                if was_far_back && !is_far_back {
                    subscriber.has_moved_up.store(true, Ordering::Relaxed);
                    self.0.demand_changed.notify_one();
                }
            }
        });
    }

    pub(crate) async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<i64>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        if self.0.is_pooled.load(Ordering::Relaxed) {
            return Err(pooled());
        }
        let subscriber = Subscriber {
            place,
            is_far_back: AtomicBool::new(false),
            has_moved_up: AtomicBool::new(false),
            _listener: self.clone(),
        };
        // Registered first, so that no release is missed from here on.
        let subscription = self.0.subscribers.subscribe([payload(key)], subscriber);
        self.0.was_used.store(true, Ordering::Relaxed);
        self.0.start_task();
        self.0.demand_changed.notify_one();
        let mut listening = self.0.listening.subscribe();
        match listening.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(Err(error))) => Err(error.clone()),
            _ => Ok(Box::new(subscription)),
        }
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Listener({})", self.0.server)
    }
}

impl Waiters {
    fn presence_lock(&self) -> i64 {
        PRESENCE_CLASS | i64::from(self.channel)
    }

    /// Starts the task if it does not run.
    fn start_task(self: &Arc<Self>) {
        let mut task = lock(&self.task);
        if task.as_ref().is_none_or(|task| task.0.is_finished()) {
            let new = Receiver {
                waiters: Arc::downgrade(self),
                server: self.server.clone(),
                listen: format!("LISTEN fencelock; LISTEN fencelock_{}", self.channel),
                presence_lock: self.presence_lock(),
                subscribers: self.subscribers.clone(),
                demand_changed: Arc::clone(&self.demand_changed),
            };
            *task = Some(AbortOnDrop(self.runtime.handle().spawn(boxed(new.run()))));
        }
    }

    /// Ends the task if there are no waiters. The next waiter starts a new one.
    fn end_idle_task(&self) -> bool {
        let mut task = lock(&self.task);
        let is_idle = self.subscribers.is_empty();
        if is_idle {
            *task = None;
            self.listening.send_replace(None);
        }
        is_idle
    }

    /// Makes later subscribers wait for the next `LISTEN`, unless one needs wake-ups now. Both
    /// happen in one step, so no subscriber relies on a `LISTEN` that is about to end.
    fn pause_if_idle(&self) -> bool {
        self.listening
            .send_if_modified(|it| !need_wakeups(&self.subscribers) && it.take().is_some())
    }

    fn report(&self, listening: Listening) {
        match &listening {
            // Waiters keep their places while a server restarts.
            Some(Err(error)) if error.kind() == BackendErrorKind::Transient => {
                lock(&self.is_listening).get_or_insert(false);
            }
            Some(result) => *lock(&self.is_listening) = Some(result.is_ok()),
            None => {}
        }
        if let (Some(Err(error)), Some(_)) = (&listening, &self.locks)
            && error.kind() != BackendErrorKind::Transient
        {
            warn(&format!(
                "cannot use the URL for wake-ups, so waiters poll: {error}"
            ));
        }
        self.listening.send_replace(listening);
        // Notifications before this moment may have been missed.
        self.subscribers.wake_all();
    }
}

/// Keeps a connection while it works, and replaces it as long as there are waiters.
struct Receiver {
    waiters: Weak<Waiters>,
    server: Server,
    /// The statements that start listening.
    listen: String,
    presence_lock: i64,
    subscribers: Subscribers<Subscriber>,
    demand_changed: Arc<Notify>,
}

impl Receiver {
    async fn run(self) {
        let mut backoff = Backoff::default();
        loop {
            let failure = self.listen().await.err();
            if failure.is_none() {
                backoff.reset();
            }
            let is_over = self.with_waiters(|waiters| {
                waiters.is_present.store(false, Ordering::Relaxed);
                waiters.report(failure.map(Err));
                waiters.end_idle_task() || waiters.is_pooled.load(Ordering::Relaxed)
            });
            if is_over != Some(false) {
                return;
            }
            sleep(backoff.next_pause()).await;
        }
    }

    fn with_waiters<T>(&self, step: impl FnOnce(&Waiters) -> T) -> Option<T> {
        self.waiters.upgrade().map(|waiters| step(&waiters))
    }

    /// Wakes waiters over one connection, until it is closed, unresponsive, demoted or idle.
    async fn listen(&self) -> Result<(), BackendError> {
        // The login is not hedged: waiters poll until the connection is open.
        let session = self.server.open(self.on_message()).await?;
        // Other clients of a pooler would inherit the `LISTEN`, and this one would receive nothing.
        let probe = Probe::open(&self.server, &session).await?;
        if probe.finds_pooler().await? {
            return Err(self.found_pooler());
        }
        if let Some(locks) = self.with_waiters(|waiters| waiters.locks.clone()).flatten()
            && !self
                .server
                .in_time(is_same_database(&session, &locks))
                .await?
        {
            let text = format!(
                "the database at {} is not the database that stores the locks",
                self.server
            );
            return Err(BackendError::permanent(text));
        }
        let start = async {
            let listen = session.connection.execute(&self.listen);
            let (listening, is_present) = tokio::join!(listen, self.take_presence_lock(&session));
            listening.map(|()| is_present)
        };
        let is_present = self.server.in_time(start).await?;
        self.with_waiters(|waiters| {
            waiters.is_present.store(is_present, Ordering::Relaxed);
            waiters.report(Some(Ok(())));
        });
        let probe_and_pause = async {
            // The probe must end before `check` sends its first request.
            if timeout(CHECK_INTERVAL.div_f64(2.0), probe.finds_missed_pooler()).await == Ok(true) {
                return Err(self.found_pooler());
            }
            self.pause_while_idle(&session).await;
            Ok(())
        };
        tokio::select! {
            _ = self.check(&session) => Ok(()),
            result = boxed(probe_and_pause) => result,
            () = session.connection.closed() => Ok(()),
            () = session.epoch_ended() => Ok(()),
        }
    }

    /// Returns whether the session has the lock. Wake-ups work without it. A pooler keeps a session
    /// open after its client has died, so only a direct one takes the lock.
    async fn take_presence_lock(&self, session: &Session) -> bool {
        if !session.connection.has_advisory_locks() {
            return false;
        }
        let take = format!("SELECT pg_try_advisory_lock_shared({})", self.presence_lock);
        let rows = session.connection.query(&take).await.unwrap_or_default();
        rows.first().is_some_and(|row| row.is_true(0))
    }

    /// Pauses and resumes listening. Returns when that fails. `check` provides the timeout.
    async fn pause_while_idle(&self, session: &Session) -> Option<()> {
        let connection = &session.connection;
        loop {
            self.demand_changed.notified().await;
            if !self.with_waiters(Waiters::pause_if_idle)? {
                continue;
            }
            connection.execute("UNLISTEN *").await.ok()?;
            while !need_wakeups(&self.subscribers) {
                self.demand_changed.notified().await;
            }
            connection.execute(&self.listen).await.ok()?;
            self.with_waiters(|waiters| waiters.listening.send_replace(Some(Ok(()))))?;
            // Only a standby that has moved up can have missed a release during the pause.
            for key in self.subscribers.keys() {
                let has_moved_up = |it: &Subscriber| it.has_moved_up.swap(false, Ordering::Relaxed);
                self.subscribers.wake_if(&key, has_moved_up);
            }
        }
    }

    /// Stops all further listening, and returns the error for subscribers.
    fn found_pooler(&self) -> BackendError {
        self.with_waiters(|waiters| waiters.is_pooled.store(true, Ordering::Relaxed));
        pooled()
    }

    fn on_message(&self) -> OnMessage {
        let subscribers = self.subscribers.clone();
        // The sender and the key of the last message, if that named the place 0.
        let mut aimed: Option<(i64, String)> = None;
        let (demand_changed, mut ignored) = (Arc::clone(&self.demand_changed), 0_u32);
        Box::new(move |sender, payload| {
            ignored = if need_wakeups(&subscribers) {
                0
            } else {
                ignored.saturating_add(1)
            };
            if ignored > IGNORED_MESSAGES {
                demand_changed.notify_one();
            }
            if let Some((key, last)) = payload.split_once(' ') {
                let last = last.parse().unwrap_or(i64::MAX);
                subscribers.wake_if(key, |it| it.place.is_some_and(|place| place <= last));
                aimed = (last == 0).then(|| (sender, key.to_owned()));
            } else {
                let is_for_all = aimed
                    .take()
                    .is_none_or(|it| (it.0, &*it.1) != (sender, payload));
                subscribers.wake_if(payload, |it| is_for_all || it.place.is_none());
            }
        })
    }

    /// Returns when the connection is unresponsive, demoted or idle.
    async fn check(&self, session: &Session) -> Option<()> {
        loop {
            sleep(CHECK_INTERVAL).await;
            let was_used = self.with_waiters(|it| it.was_used.swap(false, Ordering::Relaxed))?;
            if self.subscribers.is_empty() && !was_used {
                return None;
            }
            let rows = session.connection.query("SHOW transaction_read_only");
            let rows = timeout(CHECK_INTERVAL, rows).await.ok()?.ok()?;
            if rows.first()?.text(0)? == "on" {
                session.end_epoch();
                return None;
            }
        }
    }
}

async fn is_same_database(session: &Session, locks: &Database) -> Result<bool, Failure> {
    let text = locks.texts.get(&statement::IDENTITY, Layout::Unmigrated);
    let ours = session
        .run(Arc::new(Request::new(text, Vec::new())))
        .await?;
    let theirs = locks
        .run(Route::Any, &statement::IDENTITY, Vec::new())
        .await?;
    let name = |rows: &[Row]| Some(rows.first()?.text(0)?.to_owned());
    Ok(name(&ours) == name(&theirs))
}
