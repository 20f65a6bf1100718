//! The queue places of this client's waiters, and the few connections on which they wait.
//!
//! A waiter gets a place with its first busy response, and a `QueueSession` in the server's queue
//! with its second busy response. If no connection is free, the waiter gets no place. It
//! then ignores the order, because it would starve otherwise.
//!
//! An election candidate gets no place, because its `GET_LOCK` would run for months, and backup
//! tools abort while a long statement runs.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::kit::{Subscribers, boxed, lock};
use lock_core::backend::{
    AcquireRequest, BackendError, LockKey, Moment, Owner, Place, SharedRuntime, WaitKind, Wakeup,
    Wakeups,
};
use lock_core::fencing::FencingToken;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::login::{Login, PACE};
use crate::pool::EXTRA_CONNECTION_LIFETIME;
use crate::queue_session::{Ended, HEARTBEAT, QueueSession, Stage, WaiterState};
use crate::table::{Hex, Table};
use crate::watch::{MAX_INTERVAL, Watcher};

/// Short waits and long waits each have this many connections, so that neither kind can keep the
/// other out of the queue.
const MAX_CONNECTIONS: usize = 5;

/// How many connections holders may keep for their release signals. The others are reserved for
/// waiters.
const MAX_RELEASE_SIGNALS: usize = 2;

#[derive(Clone)]
pub(crate) struct Queue(Arc<Shared>);

struct Shared {
    table: Table,
    runtime: SharedRuntime,
    watcher: Arc<Watcher>,
    /// The subscribers, by place.
    waiters: Subscribers,
    short_connections: Arc<Semaphore>,
    long_connections: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sessions: Vec<SessionHandle>,
    idle: Vec<IdleConnection>,
    failed: Option<Moment>,
    places: u64,
}

/// A connection that waits for its next queue session.
struct IdleConnection {
    /// Whether it belongs to the connections of long waits.
    is_long: bool,
    next_session: oneshot::Sender<QueueSession>,
}

/// Dropping it ends the queue session.
struct SessionHandle {
    place: Place,
    started: Moment,
    /// The token of the first claim that the waiter has seen while it had the turn.
    claim: OnceLock<FencingToken>,
    /// The owner of the lock, once the waiter has it.
    holder: Option<Owner>,
    waiter: watch::Sender<WaiterState>,
    stage: watch::Receiver<Stage>,
}

impl Queue {
    pub(crate) fn new(table: Table, runtime: SharedRuntime) -> Self {
        Self(Arc::new(Shared {
            watcher: Watcher::new(table.clone(), runtime.clone()),
            table,
            runtime,
            waiters: Subscribers::default(),
            short_connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            long_connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            state: Mutex::default(),
        }))
    }

    /// Whether `request` must let the waiters in the server's queue go first. It also keeps the
    /// request's place alive.
    pub(crate) fn yields(&self, request: &AcquireRequest<'_>) -> bool {
        let state = self.state();
        let Some(session) = state.session(request.place) else {
            return !request.waits || self.has_room(&state, request);
        };
        session.waiter.send_modify(|waiter| {
            (waiter.since, waiter.max_silence) = (Moment::now(), request.max_silence);
        });
        match *session.stage.borrow() {
            // A login may hang for longer than the caller waits.
            Stage::Connecting => session.started.elapsed() < request.max_silence,
            Stage::Queued | Stage::Passed => true,
            Stage::First => false,
        }
    }

    pub(crate) fn is_first(&self, place: &Place) -> bool {
        let state = self.state();
        let session = state.session(Some(place));
        session.is_some_and(|session| *session.stage.borrow() == Stage::First)
    }

    /// Whether the waiter at `place` waits for this claim to be released or to expire. It does so
    /// only for the first one, or later claims would starve the queue.
    pub(crate) fn awaits(&self, place: Option<&Place>, claim: FencingToken) -> bool {
        let state = self.state();
        let session = state.session(place);
        session.is_some_and(|session| *session.claim.get_or_init(|| claim) == claim)
    }

    /// Returns the place of a waiter that has found its lock busy, with this `token`.
    pub(crate) async fn wait(
        &self,
        request: &AcquireRequest<'_>,
        token: Option<FencingToken>,
    ) -> Option<Place> {
        let stage = {
            let mut state = self.state();
            if let Some(session) = state.session(request.place) {
                session.waiter.send_modify(|waiter| waiter.token = token);
                return request.place.cloned();
            }
            if !self.has_room(&state, request) {
                return None;
            }
            let Some(place) = request.place else {
                state.places = state.places.wrapping_add(1);
                return Some(Place::new(state.places.to_string()));
            };
            self.start_session(&mut state, request, place, token)?
        };
        reach(stage, Stage::Queued, request.patience).await;
        request.place.cloned()
    }

    /// Passes the turn on, after `request` was granted with this `token`.
    pub(crate) async fn granted(&self, request: &AcquireRequest<'_>, token: Option<FencingToken>) {
        let stage = {
            let mut state = self.state();
            let signals = state
                .sessions
                .iter()
                .filter(|it| it.holder.is_some())
                .count();
            let Some(mut session) = state.remove(request.place) else {
                return;
            };
            let stage = session.stage.clone();
            // The release of one of several holders may not make room.
            if request.at_most == 1
                && signals < MAX_RELEASE_SIGNALS
                && *stage.borrow() == Stage::First
            {
                session
                    .waiter
                    .send_modify(|waiter| (waiter.token, waiter.is_holder) = (token, true));
                session.holder = Some(request.owner.clone());
                state.sessions.push(session);
            }
            stage
        };
        pass_turn(stage, request.patience).await;
    }

    /// Gives up the release signal of `owner`, after its release.
    pub(crate) fn released(&self, owner: &Owner) {
        let sessions = &mut self.state().sessions;
        sessions.retain(|session| session.holder.as_ref() != Some(owner));
    }

    /// The state, without the queue sessions and connections that have ended.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.0.state);
        state.sessions.retain(|session| !session.waiter.is_closed());
        state.idle.retain(|idle| !idle.next_session.is_closed());
        state
    }

    fn login(&self) -> &Arc<Login> {
        &self.0.table.server.connector().0
    }

    fn connections(&self, is_long: bool) -> &Arc<Semaphore> {
        if is_long {
            &self.0.long_connections
        } else {
            &self.0.short_connections
        }
    }

    fn has_room(&self, state: &State, request: &AcquireRequest<'_>) -> bool {
        if request.wait_kind == WaitKind::Candidate {
            return false;
        }
        let is_long = request.wait_kind == WaitKind::Long;
        let has_free = self.connections(is_long).available_permits() > 0;
        let at_limit = *self.login().at_limit.borrow();
        let may_log_in = state.failed.is_none_or(|at| at.elapsed() > PACE)
            && at_limit.is_none_or(|at| at.elapsed() > EXTRA_CONNECTION_LIFETIME);
        state.idle_position(is_long).is_some() || may_log_in && has_free
    }

    fn start_session(
        &self,
        state: &mut State,
        request: &AcquireRequest<'_>,
        place: &Place,
        token: Option<FencingToken>,
    ) -> Option<watch::Receiver<Stage>> {
        let (shared, name) = (&self.0, Hex(request.key.as_str()));
        let waiter = watch::Sender::new(WaiterState {
            since: Moment::now(),
            max_silence: request.max_silence,
            token,
            is_holder: false,
        });
        let (reports, stage) = watch::channel(Stage::Connecting);
        let session = QueueSession {
            key: request.key.clone(),
            place: place.clone(),
            turn: shared.table.turn(&name),
            waiter: waiter.subscribe(),
            stage: reports,
            watcher: Arc::clone(&shared.watcher),
            waiters: shared.waiters.clone(),
        };
        let is_long = request.wait_kind == WaitKind::Long;
        if let Some(position) = state.idle_position(is_long) {
            state
                .idle
                .remove(position)
                .next_session
                .send(session)
                .ok()?;
        } else {
            let permit = Arc::clone(self.connections(is_long))
                .try_acquire_owned()
                .ok()?;
            let connection = Connection {
                login: Arc::clone(self.login()),
                queue: Arc::downgrade(shared),
                is_long,
                _permit: permit,
            };
            let pool_ended = shared.table.server.current()?.ended();
            shared
                .runtime
                .handle()
                .spawn(boxed(connection.run(session, pool_ended)));
        }
        state.sessions.push(SessionHandle {
            place: place.clone(),
            started: Moment::now(),
            claim: OnceLock::new(),
            holder: None,
            waiter,
            stage: stage.clone(),
        });
        Some(stage)
    }
}

impl State {
    /// The idle connection for this kind of wait that was used last, so that the others can close.
    fn idle_position(&self, is_long: bool) -> Option<usize> {
        self.idle.iter().rposition(|idle| idle.is_long == is_long)
    }

    fn position(&self, place: Option<&Place>) -> Option<usize> {
        let waits_at =
            |session: &SessionHandle| session.holder.is_none() && Some(&session.place) == place;
        self.sessions.iter().position(waits_at)
    }

    fn session(&self, place: Option<&Place>) -> Option<&SessionHandle> {
        self.sessions.get(self.position(place)?)
    }

    fn remove(&mut self, place: Option<&Place>) -> Option<SessionHandle> {
        Some(self.sessions.swap_remove(self.position(place)?))
    }
}

/// Waits until a queue session has passed its turn on, if it has the turn. Otherwise the caller's
/// next attempt could find the lock busy because of the caller itself.
async fn pass_turn(stage: watch::Receiver<Stage>, patience: Option<Duration>) {
    if *stage.borrow() == Stage::First {
        reach(stage, Stage::Passed, patience).await;
    }
}

/// Waits briefly for a queue session to reach a stage. Responding to the caller in time matters
/// more than the order.
async fn reach(mut stage: watch::Receiver<Stage>, wanted: Stage, patience: Option<Duration>) {
    let limit = patience.map_or(MAX_INTERVAL, |it| it.mul_f64(0.125).min(MAX_INTERVAL));
    let _ = timeout(limit, stage.wait_for(|stage| *stage >= wanted)).await;
}

#[async_trait]
impl Wakeups for Queue {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        if let Some(place) = place {
            return Ok(Box::new(self.0.waiters.subscribe([place.as_str()], ())));
        }
        let row = self.0.watcher.watch(key);
        // Consume the wake-up of the first poll, which is not a change. If it arrives late, it
        // causes one unnecessary attempt.
        let _ = timeout(MAX_INTERVAL, row.woken()).await;
        Ok(Box::new(row))
    }

    async fn leave(&self, _key: &LockKey, place: &Place) -> Result<(), BackendError> {
        let stage = self
            .state()
            .remove(Some(place))
            .map(|session| session.stage);
        if let Some(stage) = stage {
            pass_turn(stage, None).await;
        }
        Ok(())
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

/// A connection that runs one queue session after the other. It does not keep its backend alive.
struct Connection {
    login: Arc<Login>,
    queue: Weak<Shared>,
    is_long: bool,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    /// Stops when the pool closes, because the next pool may be on another server. Also stops when
    /// a login hits the server's connection limit, because renewals need the connections more.
    async fn run(self, session: QueueSession, pool_ended: impl Future<Output = ()>) {
        let mut session = Some(session);
        let mut at_limit = self.login.at_limit.subscribe();
        let ended = tokio::select! {
            biased;
            ended = self.serve(&mut session) => ended,
            () = pool_ended => Err(Ended::Cancelled),
            _ = at_limit.changed() => Err(Ended::Cancelled),
        };
        if let (Err(Ended::Failed), Some(queue)) = (&ended, self.queue.upgrade()) {
            lock(&queue.state).failed = Some(Moment::now());
        }
        // The waiter's next attempt must find the queue session gone.
        if let Some((waiters, place)) = session.map(|it| (it.waiters, it.place)) {
            waiters.wake(place.as_str());
        }
        if ended.is_err() {
            // The session counts against the connection limit until the server notices the close.
            sleep(HEARTBEAT.saturating_mul(2)).await;
        }
    }

    async fn serve(&self, session: &mut Option<QueueSession>) -> Result<(), Ended> {
        let mut wire = self.login.open().await.map_err(|_| Ended::Failed)?;
        while let Some(current) = session {
            current.run(&mut wire).await?;
            *session = None;
            let (next_session, next) = oneshot::channel();
            if let Some(queue) = self.queue.upgrade() {
                let is_long = self.is_long;
                lock(&queue.state).idle.push(IdleConnection {
                    is_long,
                    next_session,
                });
            } else {
                break;
            }
            *session = tokio::select! {
                biased;
                // An idle connection becomes readable only when the server closes it.
                _ = wire.read() => return Ok(()),
                next = timeout(EXTRA_CONNECTION_LIFETIME, next) => next.ok().and_then(Result::ok),
            };
        }
        wire.quit(PACE).await;
        Ok(())
    }
}
