//! One waiter in the server's queue for a named lock, on a connection of its own.
//!
//! Each lock uses two of MySQL's named locks (`GET_LOCK`), which we call the *turn* and the
//! *release signal*. They decide only the order of the waiters. The lock's row in the table decides
//! the holder.
//!
//! - The first waiter has the *turn*. The others wait for it in `GET_LOCK`, in FIFO order. While a
//!   waiter has the turn, other attempts find the lock busy.
//! - A holder that had to wait has the *release signal*. The first waiter waits for it, and so
//!   learns of the release immediately. The signal's name depends on the fencing token, so a frozen
//!   holder delays no later one.
//!
//! The first waiter also watches the row, because other holders have no release signal, and a lock
//! can expire without a release. The server closes an idle session that has the turn, so a frozen
//! process is skipped.
//!
//! The names are a stored format. The turn is `fence:t:` and the SHA-224 of
//! `<database>/<table>/<key>`. The release signal is `fence:b:` and the SHA-224 of the turn's name
//! and the holder's last fencing token. A holder keeps the release signal for up to 30 s.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::kit::Subscribers;
use lock_core::backend::{LockKey, Moment, Place};
use lock_core::fencing::FencingToken;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::error::Failure;
use crate::pool::{EXTRA_CONNECTION_LIFETIME, REPLY_TIMEOUT};
use crate::watch::Watcher;
use crate::wire::Wire;

/// How often a waiter retries, and how often the session with the turn sends a statement. The
/// server needs as long to notice that a client in `GET_LOCK` has disconnected.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// A year, in seconds. MariaDB has no infinite timeout.
const FOR_EVER: u32 = 31_536_000;

/// The state that a waiter sends to its `QueueSession`. Dropping the sender stops the queue
/// session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WaiterState {
    /// When the waiter has made its last attempt.
    pub(crate) since: Moment,
    /// How long the waiter keeps its place without another attempt.
    pub(crate) max_silence: Duration,
    /// The newest token of the lock that the waiter has seen.
    pub(crate) token: Option<FencingToken>,
    /// Whether that token is the waiter's own, and it wants the release signal.
    pub(crate) is_holder: bool,
}

/// The progress of a queue session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Connecting,
    Queued,
    First,
    /// The turn has passed to the next waiter.
    Passed,
}

/// Why a connection cannot serve another queue session.
pub(crate) enum Ended {
    /// The waiter has gone. Only closing the connection cancels its `GET_LOCK`.
    Cancelled,
    Failed,
}

impl From<Failure> for Ended {
    fn from(_: Failure) -> Self {
        Self::Failed
    }
}

pub(crate) struct QueueSession {
    pub(crate) key: LockKey,
    pub(crate) place: Place,
    /// The name of the turn, as an SQL expression.
    pub(crate) turn: String,
    pub(crate) waiter: watch::Receiver<WaiterState>,
    pub(crate) stage: watch::Sender<Stage>,
    pub(crate) watcher: Arc<Watcher>,
    /// The subscribers, by place.
    pub(crate) waiters: Subscribers,
}

impl QueueSession {
    /// Waits for the turn, keeps it until the waiter has the lock or has gone, and then keeps the
    /// release signal until the release.
    pub(crate) async fn run(&self, wire: &mut Wire) -> Result<(), Ended> {
        let turn = &self.turn;
        let seconds = self.waiter().max_silence.as_secs();
        // The sum overflows if the wait was interrupted, as by `max_statement_time`.
        let queue = format!(
            "SET @fencelock = ~0 + (NOT GET_LOCK({turn}, {FOR_EVER}) <=> 1), \
             wait_timeout = {seconds}"
        );
        wire.start_query(&queue).await?;
        self.stage.send_replace(Stage::Queued);
        let gone = async {
            self.wait_over().await;
            // If the queue is moving, the turn arrives soon, and the next waiter can reuse the
            // connection without a login.
            sleep(HEARTBEAT).await;
        };
        tokio::select! {
            reply = wire.reply() => drop(reply?),
            () = gone => return Err(Ended::Cancelled),
        }
        self.stage.send_replace(Stage::First);
        let row = self.watcher.watch(&self.key);
        let forward = async {
            loop {
                row.woken().await;
                self.wake();
            }
        };
        tokio::select! {
            listened = self.listen(wire) => listened?,
            () = forward => {}
        }
        drop(row);
        let signal = self.release_signal(self.waiter().token);
        let is_holder = self.is_wanted() && self.waiter().is_holder;
        let take_signal = if is_holder {
            format!("@fencelock = GET_LOCK({signal}, 0), ")
        } else {
            String::new()
        };
        let pass =
            format!("SET {take_signal}@fencelock = RELEASE_LOCK({turn}), wait_timeout = DEFAULT");
        query(wire, &pass).await?;
        self.stage.send_replace(Stage::Passed);
        if is_holder {
            let mut waiter = self.waiter.clone();
            let _ = timeout(EXTRA_CONNECTION_LIFETIME, waiter.wait_for(|_| false)).await;
            query(wire, &format!("DO RELEASE_LOCK({signal})")).await?;
        }
        Ok(())
    }

    pub(crate) fn wake(&self) {
        self.waiters.wake(self.place.as_str());
    }

    /// Wakes the waiter when the holder gives up its release signal, until its wait is over. The
    /// statements also keep the session alive.
    async fn listen(&self, wire: &mut Wire) -> Result<(), Ended> {
        let (mut heard, seconds) = (None, HEARTBEAT.as_secs());
        while !self.time_left().is_zero() {
            let token = self.waiter().token;
            let signal = self.release_signal(token);
            let listen = format!(
                "SELECT IF(IS_USED_LOCK({signal}) IS NULL, 'none', \
                 IF(GET_LOCK({signal}, {seconds}) AND RELEASE_LOCK({signal}), 'released', 'held'))"
            );
            if query(wire, &listen).await? == "held" {
                continue;
            }
            // If no session has the signal, the holder may have just released it.
            if heard.replace(token) != Some(token) {
                self.wake();
            }
            let mut waiter = self.waiter.clone();
            let has_news = waiter.wait_for(|it| it.is_holder || it.token != token);
            let _ = timeout(HEARTBEAT, has_news).await;
        }
        Ok(())
    }

    /// The name of the release signal of the holder with `token`, as an SQL expression.
    fn release_signal(&self, token: Option<FencingToken>) -> String {
        let token = token.map_or(0, FencingToken::get);
        format!(
            "CONCAT('fence:b:', SHA2(CONCAT({}, {token}), 224))",
            self.turn
        )
    }

    /// Resolves when the waiter has the lock, has left, or has stopped making attempts.
    async fn wait_over(&self) {
        let mut waiter = self.waiter.clone();
        while !self.time_left().is_zero() {
            let _ = timeout(self.time_left(), waiter.changed()).await;
        }
    }

    /// How long the place lasts without another attempt.
    fn time_left(&self) -> Duration {
        let waiter = self.waiter();
        if waiter.is_holder || !self.is_wanted() {
            return Duration::ZERO;
        }
        waiter.max_silence.saturating_sub(waiter.since.elapsed())
    }

    fn waiter(&self) -> WaiterState {
        *self.waiter.borrow()
    }

    fn is_wanted(&self) -> bool {
        self.waiter.has_changed().is_ok()
    }
}

/// Runs a statement, and returns the text of its result.
async fn query(wire: &mut Wire, text: &str) -> Result<String, Ended> {
    let reply = timeout(REPLY_TIMEOUT, wire.query(text)).await;
    Ok(reply.map_err(|_| Ended::Failed)??.rows.concat().concat())
}
