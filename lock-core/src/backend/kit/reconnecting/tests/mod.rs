mod capacity;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

use super::*;
use crate::types::error::BackendErrorKind;

const SECOND: Duration = Duration::from_secs(1);
const OPENING: Duration = Duration::from_millis(100);
const RENEWER: Caller = Caller {
    fails_fast: true,
    ..Caller::UNKNOWN
};

/// Its connections are numbered from 1.
#[derive(Default)]
struct Server {
    attempts: AtomicU32,
    refuses: AtomicBool,
    /// The time that a login takes in addition to [`OPENING`].
    login_delay: Duration,
    /// Whether a login that begins now never ends.
    hangs: AtomicBool,
    /// The connections up to this one are closed.
    closed: AtomicU32,
}

impl Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("db:1")
    }
}

impl Connect for Server {
    type Connection = u32;

    async fn connect(&self) -> Result<u32, BackendError> {
        let number = self.attempts.fetch_add(1, Ordering::SeqCst) + 1;
        if self.hangs.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        sleep(OPENING.saturating_add(self.login_delay)).await;
        if self.refuses.load(Ordering::SeqCst) {
            return Err(BackendError::transient("refused"));
        }
        Ok(number)
    }

    fn hedge_after(&self) -> Option<Duration> {
        Some(3 * SECOND)
    }

    fn is_usable(&self, number: &u32) -> bool {
        *number > self.closed.load(Ordering::SeqCst)
    }
}

async fn number(connection: &Reconnecting<Server>) -> u32 {
    **connection.get().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn callers_share_one_attempt_to_connect_also_if_the_first_gives_up() {
    let connection = Reconnecting::new(Server::default());
    timeout(OPENING / 2, connection.get()).await.unwrap_err();
    assert!(connection.current().is_none());
    assert_eq!(
        tokio::join!(number(&connection), number(&connection)),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn a_failure_reaches_all_callers_and_the_next_one_tries_again() {
    let connection = Reconnecting::new(Server::default());
    let refuses = &connection.connector().refuses;
    refuses.store(true, Ordering::SeqCst);
    let (first, second) = tokio::join!(connection.get(), connection.get());
    assert!(first.is_err() && second.is_err());
    refuses.store(false, Ordering::SeqCst);
    assert_eq!(number(&connection).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_closed_or_discarded_is_replaced_once() {
    let connection = Reconnecting::new(Server::default());
    assert_eq!(number(&connection).await, 1);
    connection.connector().closed.store(1, Ordering::SeqCst);
    let second = connection.get().await.unwrap();
    assert_eq!(**second, 2);
    for _ in 0..2 {
        connection.discard(&second);
        assert_eq!(number(&connection).await, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_request_that_is_dropped_after_a_silence_makes_a_connection_silent() {
    let connection = Reconnecting::new(Server::default());
    let open = connection.get().await.unwrap();
    let [slow, ignored, overtaken] =
        [(); 3].map(|()| connection.pending_reply(&open, Moment::now()));
    sleep(2 * OPENING).await;
    slow.finish();
    sleep(OPENING).await;
    drop(overtaken);
    ignored.ignore();
    reply_after(&connection, OPENING, || ()).await;
    // As the rest of a short timeout after a login.
    assert_eq!(give_up(&connection, 3 * OPENING).await, 1);
    assert_eq!(number(&connection).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_times_out_without_a_connection_was_not_applied() {
    let connection = Reconnecting::new(Server::default());
    let answer = timer::request_timeout(None, OPENING / 2, pin!(connection.get())).await;
    let error = answer.unwrap().unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient);
    assert!(error.to_string().starts_with("cannot connect to db:1: "));
    assert_eq!(number(&connection).await, 1);
}

#[test]
fn an_attempt_that_ended_with_its_runtime_is_made_again() {
    let runtime = || {
        Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
    };
    let connection = Reconnecting::new(Server::default());
    let gives_up = async { timeout(OPENING / 2, connection.get()).await };
    runtime().unwrap().block_on(gives_up).unwrap_err();
    assert_eq!(runtime().unwrap().block_on(number(&connection)), 2);
}

#[test]
fn a_connection_on_the_thread_of_the_library_needs_no_timers_of_the_caller() {
    let connection = Reconnecting::on(SharedRuntime::get().unwrap(), Server::default());
    let bare = Builder::new_current_thread().build().unwrap();
    assert_eq!(bare.block_on(number(&connection)), 1);
}

/// Sends a request, and gives up after `time`. Returns the number of its connection.
async fn give_up(connection: &Reconnecting<Server>, time: Duration) -> u32 {
    let open = connection.get().await.unwrap();
    let _pending = connection.pending_reply(&open, Moment::now());
    sleep(time).await;
    **open
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_used_until_it_is_replaced() {
    let connection = Reconnecting::new(Server::default());
    give_up(&connection, 2 * SECOND).await;
    connection.connector().hangs.store(true, Ordering::SeqCst);
    assert_eq!(give_up(&connection, 2 * SECOND).await, 1);
    let open = connection.get().await.unwrap();
    assert!(connection.current().is_none());
    connection.pending_reply(&open, Moment::now()).finish();
    assert!(connection.current().is_some(), "a reply ends the suspicion");
    assert_eq!(logins_within(&connection, 20 * SECOND).await, 0);
    assert_eq!(give_up(&connection, 60 * SECOND).await, 1);
    let pending = connection.pending_reply(&open, Moment::now());
    connection.connector().hangs.store(false, Ordering::SeqCst);
    let reply = pin!(pending.unless_replaced(sleep(4 * SECOND)));
    let reply = RENEWER.run(reply).await;
    assert!(reply.unwrap_err().may_have_been_applied());
    assert_ne!(number(&connection).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_outlasts_the_replacement_of_a_connection_that_has_never_answered() {
    let connection = only_connection().await;
    give_up(&connection, SECOND).await;
    let open = connection.get().await.unwrap();
    connection.connector().hangs.store(false, Ordering::SeqCst);
    let pending = connection.pending_reply(&open, Moment::now());
    let reply = pin!(pending.unless_replaced(sleep(4 * SECOND)));
    RENEWER.run(reply).await.unwrap();
    assert_ne!(number(&connection).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_stops_waiting_for_a_slow_login_before_its_own_timeout() {
    let connection = Reconnecting::new(Server {
        login_delay: 8 * OPENING,
        ..Server::default()
    });
    give_up(&connection, SECOND).await;
    connection.connector().hangs.store(true, Ordering::SeqCst);
    let open = timer::request_timeout(None, SECOND, pin!(connection.get())).await;
    assert_eq!(**open.unwrap().unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_first_reply_may_take_as_long_as_the_login() {
    for (has_replied, silence, expected) in [(false, 1, 1), (false, 3, 2), (true, 1, 2)] {
        let connection = Reconnecting::new(Server {
            login_delay: 2 * SECOND,
            ..Server::default()
        });
        if has_replied {
            reply_after(&connection, OPENING, || ()).await;
        }
        give_up(&connection, silence * SECOND).await;
        number(&connection).await;
        sleep(3 * SECOND).await;
        assert_eq!(number(&connection).await, expected, "{silence} s");
    }
}

/// An open connection to a server at which all further logins hang.
async fn only_connection() -> Reconnecting<Server> {
    let connection = Reconnecting::new(Server::default());
    connection.get().await.unwrap();
    connection.connector().hangs.store(true, Ordering::SeqCst);
    connection
}

#[tokio::test(start_paused = true)]
async fn a_login_that_hangs_does_not_delay_the_next_one() {
    let connection = Reconnecting::new(Server::default());
    connection.connector().hangs.store(true, Ordering::SeqCst);
    timeout(7 * SECOND, connection.get()).await.unwrap_err();
    connection.connector().hangs.store(false, Ordering::SeqCst);
    assert_eq!(timeout(3 * SECOND, number(&connection)).await, Ok(4));
}

/// Sends a request, for which `end` is called after `time`.
async fn reply_after(connection: &Reconnecting<Server>, time: Duration, end: impl FnOnce()) {
    let open = connection.get().await.unwrap();
    let pending = connection.pending_reply(&open, Moment::now());
    sleep(time).await;
    end();
    pending.finish();
}

/// The logins that begin within `time`, while a request asks for a connection.
async fn logins_within(connection: &Reconnecting<Server>, time: Duration) -> u32 {
    let attempts = || connection.connector().attempts.load(Ordering::SeqCst);
    let before = attempts();
    let _ = tokio::join!(timeout(time, connection.get()), sleep(time));
    attempts().saturating_sub(before)
}

#[tokio::test(start_paused = true)]
async fn a_slow_reply_slows_the_hedging_down() {
    let (quick, slow) = (OPENING, 4 * SECOND);
    for (replies, logins) in [([quick, quick], 4), ([quick, slow], 2), ([slow, quick], 4)] {
        let connection = only_connection().await;
        for time in replies {
            reply_after(&connection, time, || ()).await;
        }
        give_up(&connection, 9 * SECOND).await;
        assert_eq!(logins_within(&connection, 10 * SECOND).await, logins);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_ends_after_a_wait_is_no_slow_reply() {
    let connection = only_connection().await;
    let close = || connection.connector().closed.store(1, Ordering::SeqCst);
    reply_after(&connection, 5 * SECOND, close).await;
    assert_eq!(logins_within(&connection, 10 * SECOND).await, 4);
}

#[tokio::test(start_paused = true)]
async fn a_login_that_is_refused_does_not_end_an_earlier_one() {
    let connection = Reconnecting::new(Server::default());
    let Server { hangs, refuses, .. } = connection.connector();
    hangs.store(true, Ordering::SeqCst);
    timeout(SECOND, connection.get()).await.unwrap_err();
    hangs.store(false, Ordering::SeqCst);
    refuses.store(true, Ordering::SeqCst);
    timeout(10 * SECOND, connection.get()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn unknown_errors_replace_a_connection_at_once_and_then_once_a_second() {
    let connection = Reconnecting::new(Server::default());
    let fail_for = async |tenths| {
        for _ in 0..tenths {
            let open = connection.get().await.unwrap();
            sleep(SECOND / 10).await;
            connection.pending_reply(&open, Moment::now()).fail();
        }
        connection.connector().attempts.load(Ordering::SeqCst)
    };
    assert_eq!(fail_for(2).await, 2);
    let before = fail_for(100).await;
    assert!((5..=12).contains(&(fail_for(100).await - before)));
}
