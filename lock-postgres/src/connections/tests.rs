//! How many sessions and logins a server in trouble gets, with a driver that only counts them.

use std::fmt;
use std::future::{pending, ready};
use std::pin::pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use lock_testkit::eventually;

use super::abandoned::{MAX_STUCK, MAX_STUCK_FOR_SPARE};
use super::*;
use crate::driver::{Call, Connection, Driver, OnMessage};
use crate::request::Request;
use crate::row::{Row, Value};
use crate::statement::{Layout, TABLES, TableName};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    logins: AtomicU64,
    sessions: AtomicU64,
    most_sessions: AtomicU64,
    /// The result of the query that counts stuck sessions.
    stuck: AtomicU64,
    is_down: AtomicBool,
    /// How long a login takes. Its session exists from the start.
    login_time: Mutex<Duration>,
    /// How long a call waits for the next connection that is opened.
    expected_wait: Mutex<Duration>,
}

struct FakeDriver(Arc<State>);

/// Responds to the query that counts stuck sessions. Any call hangs.
struct FakeConnection {
    state: Arc<State>,
    expected_wait: Duration,
}

impl fmt::Display for FakeDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the server")
    }
}

#[async_trait]
impl Driver for FakeDriver {
    async fn open(&self, _: OnMessage) -> Result<Box<dyn Connection>, BackendError> {
        let state = &self.0;
        if state.is_down.load(Relaxed) {
            return Err(BackendError::transient("connection refused"));
        }
        state.logins.fetch_add(1, Relaxed);
        let others = state.sessions.fetch_add(1, Relaxed);
        state
            .most_sessions
            .fetch_max(others.saturating_add(1), Relaxed);
        let connection = FakeConnection {
            state: Arc::clone(state),
            expected_wait: *lock(&state.expected_wait),
        };
        let login_time = *lock(&state.login_time);
        if !login_time.is_zero() {
            sleep(login_time).await;
        }
        Ok(Box::new(connection))
    }

    /// The pace of hedged logins for a ttl of 3 s.
    fn connect_timeout(&self) -> Duration {
        Duration::from_millis(500)
    }
}

#[async_trait]
impl Connection for FakeConnection {
    async fn query(&self, _: &str) -> Result<Vec<Row>, Failure> {
        sleep(Duration::from_millis(10)).await;
        let stuck = self.state.stuck.load(Relaxed).try_into().unwrap();
        Ok(vec![Row(vec![Value::Number(stuck)])])
    }

    async fn execute(&self, _: &str) -> Result<(), Failure> {
        Ok(())
    }

    async fn call(&self, _: Call) -> Result<Vec<Row>, Failure> {
        pending().await
    }

    fn expected_wait(&self, _: usize) -> Duration {
        self.expected_wait
    }

    fn is_in_step(&self) -> bool {
        true
    }

    fn is_closed(&self) -> bool {
        self.state.is_down.load(Relaxed)
    }

    async fn closed(&self) {
        pending().await
    }
}

impl Drop for FakeConnection {
    fn drop(&mut self) {
        self.state.sessions.fetch_sub(1, Relaxed);
    }
}

/// A server on which the client has abandoned `count` sessions, which are all stuck.
async fn server_with_stuck_sessions(count: u64) -> (Server, Arc<State>) {
    let state = Arc::<State>::default();
    let server = Server::new(FakeDriver(Arc::clone(&state)));
    let text = TABLES.text(&TableName::default(), Layout::Migrated);
    let request = Arc::new(Request::new(Arc::new(text), Vec::new()));
    for _ in 0..count {
        let session = server.open_for_requests().await.unwrap();
        assert!(session.run(Arc::clone(&request)).now_or_never().is_none());
    }
    state.stuck.store(count, Relaxed);
    state.logins.store(0, Relaxed);
    (server, state)
}

async fn refusal(connection: &Reconnecting<Server>) -> String {
    connection.get().await.err().unwrap().to_string()
}

#[tokio::test(start_paused = true)]
async fn all_connections_together_count_the_stuck_sessions_once_a_second() {
    let (server, state) = server_with_stuck_sessions(MAX_STUCK_FOR_SPARE).await;
    let slots = [server.for_further(), server.for_spare(), server].map(Reconnecting::new);
    let text = refusal(&slots[2]).await;
    assert!(text.contains("cannot connect to the server: 9 sessions"));
    assert_eq!(state.most_sessions.load(Relaxed), 1);
    let start = Moment::now();
    while start.elapsed() < 10 * SECOND {
        let refusals = join_all(slots.iter().map(refusal)).await;
        assert!(refusals.iter().all(|it| *it == text), "{refusals:?}");
        assert_eq!(state.sessions.load(Relaxed), 0);
        sleep(SECOND / 10).await;
    }
    assert_eq!(state.most_sessions.load(Relaxed), 1);
    assert!((9..=11).contains(&state.logins.load(Relaxed)));
    state.stuck.store(0, Relaxed);
    sleep(SECOND).await;
    for slot in slots {
        assert!(slot.get().await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn slow_logins_start_once_a_second_with_any_number_of_callers() {
    let (server, state) = server_with_stuck_sessions(MAX_STUCK_FOR_SPARE).await;
    let slots = [server.for_further(), server.for_spare(), server].map(Reconnecting::new);
    refusal(&slots[2]).await;
    *lock(&state.login_time) = 3 * SECOND;
    let callers = slots.iter().cycle().take(300).map(async |slot| {
        loop {
            refusal(slot).await;
            sleep(SECOND / 10).await;
        }
    });
    assert!(timeout(20 * SECOND, join_all(callers)).await.is_err());
    assert!((10..=21).contains(&state.logins.load(Relaxed)));
    assert!(state.most_sessions.load(Relaxed) <= 4);
}

#[tokio::test(start_paused = true)]
async fn a_login_that_hangs_in_a_failover_is_hedged_after_the_pause() {
    let (server, state) = server_with_stuck_sessions(MAX_STUCK).await;
    let first = Reconnecting::new(server);
    refusal(&first).await;
    sleep(SECOND).await;
    *lock(&state.login_time) = 60 * SECOND;
    // The caller gives up, and the login goes on.
    assert!(timeout(SECOND / 10, first.get()).await.is_err());
    *lock(&state.login_time) = Duration::ZERO;
    state.stuck.store(0, Relaxed);
    assert!(timeout(2 * SECOND, first.get()).await.unwrap().is_ok());
    assert_eq!(state.sessions.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn the_spare_connection_opens_during_the_pause_of_the_others() {
    let (server, state) = server_with_stuck_sessions(MAX_STUCK_FOR_SPARE).await;
    state.stuck.store(MAX_STUCK, Relaxed);
    let [spare, first] = [server.for_spare(), server].map(Reconnecting::new);
    assert!(refusal(&first).await.contains("4 sessions"));
    assert!(spare.get().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_restarts_is_not_blamed_for_its_former_sessions() {
    let (server, state) = server_with_stuck_sessions(MAX_STUCK).await;
    let first = Reconnecting::new(server);
    assert!(refusal(&first).await.contains("4 sessions"));
    state.is_down.store(true, Relaxed);
    sleep(SECOND).await;
    for _ in 0..3 {
        assert!(refusal(&first).await.contains("connection refused"));
    }
    state.stuck.store(0, Relaxed);
    state.is_down.store(false, Relaxed);
    assert!(first.get().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_spare_connection_is_dropped_only_when_it_is_idle() {
    let (server, _) = server_with_stuck_sessions(0).await;
    let all = Connections::new(server, SharedRuntime::get().unwrap());
    let install_spare = || {
        let slot = Arc::new(Slot::new(&all.runtime, all.server.for_spare()));
        Arc::downgrade(lock(&all.spare).insert(slot))
    };
    let spare = install_spare();
    let mut task = pin!(drop_when_idle(Arc::downgrade(&all), Weak::clone(&spare)));
    for _ in 0..5 {
        drop(Load::new(&spare.upgrade().unwrap()));
        assert!(timeout(9 * SECOND, &mut task).await.is_err());
    }
    timeout(20 * SECOND, task).await.unwrap();
    assert!(spare.upgrade().is_none());

    // A request still has a replaced connection. Its task must leave the successor alone.
    let replaced = install_spare().upgrade().unwrap();
    let successor = install_spare();
    drop_when_idle(Arc::downgrade(&all), Arc::downgrade(&replaced)).await;
    assert!(successor.upgrade().is_some());
}

#[tokio::test]
async fn a_request_gets_the_busy_connection_that_can_send_soonest() {
    let (server, state) = server_with_stuck_sessions(0).await;
    let all = Connections::new(server, SharedRuntime::get().unwrap());
    let mut loads = Vec::new();
    for (slot, seconds) in all.slots().zip([0, 3, 2, 1, 4]) {
        *lock(&state.expected_wait) = Duration::from_secs(seconds);
        slot.connection.get().await.unwrap();
        loads.push(Load::new(slot));
    }
    // It has the most requests, which would rule it out among connections that send immediately.
    let soonest = &all.further[2];
    loads.push(Load::new(soonest));
    assert!(std::ptr::eq(all.choose(Route::Any), soonest));
}

/// In real time, because requests run on the thread of the connections.
#[tokio::test]
async fn the_spare_connection_is_closed_with_the_first_one() {
    let (server, state) = server_with_stuck_sessions(0).await;
    let all = Connections::new(server, SharedRuntime::get().unwrap());
    all.ready().await.unwrap();
    let route = Route::Renewal(60 * SECOND);
    let spare = {
        let unanswered = || all.run(route, |_| pending::<Result<(), Failure>>());
        let queue = pin!(join(unanswered(), unanswered()));
        assert!(queue.now_or_never().is_none());
        let count_sessions = |_| ready(Ok(state.sessions.load(Relaxed)));
        assert_eq!(all.run(route, count_sessions).await.ok(), Some(2));
        state.is_down.store(true, Relaxed);
        Arc::downgrade(&all.spare())
    };
    // Otherwise it would stay open next to its successor, until it has been idle for long enough.
    assert!(spare.upgrade().is_none());
    eventually("it is closed", async || state.sessions.load(Relaxed) <= 1).await;
}
