//! One waiter in the server's queue for a named lock, on a connection of its own.
//!
//! Each lock uses two of MySQL's named locks (`GET_LOCK`), which we call the *turn* and the *bell*.
//! They decide only the order of the waiters. The lock's row in the table decides the holder.
//!
//! - The first waiter has the *turn*. The others wait for it in `GET_LOCK`, in FIFO order. While a
//!   waiter has the turn, other attempts find the lock busy.
//! - A holder that had to wait has the *bell*. The first waiter waits for it, and so learns of the
//!   release immediately. The bell's name depends on the fencing token, so a frozen holder delays
//!   no later one.
//!
//! The first waiter also watches the row, because other holders have no bell, and a lock can expire
//! without a release. The server closes an idle session that has the turn, so a frozen process is
//! skipped.
//!
//! The names are a stored format. The turn is `fence:t:` and the SHA-224 of
//! `<database>/<table>/<key>`. The bell is `fence:b:` and the SHA-224 of the turn's name and the
//! holder's last fencing token. A holder keeps the bell for up to 30 s.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::kit::Subscribers;
use lock_core::backend::{LockKey, Moment, Place};
use lock_core::fencing::FencingToken;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::error::Failure;
use crate::pool::{FURTHER_LASTS, REPLY_TIMEOUT};
use crate::watch::Watcher;
use crate::wire::Wire;

/// How often a waiter retries, and how often the session with the turn sends a statement. The
/// server needs as long to notice that a client in `GET_LOCK` has disconnected.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// A year, in seconds. MariaDB has no infinite timeout.
const FOR_EVER: u32 = 31_536_000;

/// The state that a waiter sends to its `Line`. Dropping the sender stops the line.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wish {
    /// When the waiter has made its last attempt.
    pub(crate) since: Moment,
    /// How long the waiter keeps its place without another attempt.
    pub(crate) max_silence: Duration,
    /// The newest token of the lock that the waiter has seen.
    pub(crate) token: Option<FencingToken>,
    /// Whether that token is the waiter's own, and it wants the bell.
    pub(crate) is_holder: bool,
}

/// The progress of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Connecting,
    Queued,
    First,
    /// The turn has passed to the next waiter.
    Passed,
}

/// Why a connection cannot serve another line.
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

pub(crate) struct Line {
    pub(crate) key: LockKey,
    pub(crate) place: Place,
    /// The name of the turn, as an SQL expression.
    pub(crate) turn: String,
    pub(crate) wish: watch::Receiver<Wish>,
    pub(crate) stage: watch::Sender<Stage>,
    pub(crate) watcher: Arc<Watcher>,
    /// The subscribers, by place.
    pub(crate) waiters: Subscribers,
}

impl Line {
    /// Waits for the turn, keeps it until the waiter has the lock or has gone, and then keeps the
    /// bell until the release.
    pub(crate) async fn run(&self, wire: &mut Wire) -> Result<(), Ended> {
        let (turn, seconds) = (&self.turn, self.wish().max_silence.as_secs());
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
        let bell = self.bell(self.wish().token);
        let is_holder = self.is_wanted() && self.wish().is_holder;
        let ring = if is_holder {
            format!("@fencelock = GET_LOCK({bell}, 0), ")
        } else {
            String::new()
        };
        let pass = format!("SET {ring}@fencelock = RELEASE_LOCK({turn}), wait_timeout = DEFAULT");
        query(wire, &pass).await?;
        self.stage.send_replace(Stage::Passed);
        if is_holder {
            let mut wish = self.wish.clone();
            let _ = timeout(FURTHER_LASTS, wish.wait_for(|_| false)).await;
            query(wire, &format!("DO RELEASE_LOCK({bell})")).await?;
        }
        Ok(())
    }

    pub(crate) fn wake(&self) {
        self.waiters.wake(self.place.as_str());
    }

    /// Wakes the waiter when the bell is released, until its wait is over. The statements also keep
    /// the session alive.
    async fn listen(&self, wire: &mut Wire) -> Result<(), Ended> {
        let (mut heard, seconds) = (None, HEARTBEAT.as_secs());
        while !self.time_left().is_zero() {
            let token = self.wish().token;
            let bell = self.bell(token);
            let listen = format!(
                "SELECT IF(IS_USED_LOCK({bell}) IS NULL, 'none', \
                 IF(GET_LOCK({bell}, {seconds}) AND RELEASE_LOCK({bell}), 'released', 'held'))"
            );
            if query(wire, &listen).await? == "held" {
                continue;
            }
            // If no session has the bell, the holder may have just released it.
            if heard.replace(token) != Some(token) {
                self.wake();
            }
            let mut wish = self.wish.clone();
            let has_news = wish.wait_for(|it| it.is_holder || it.token != token);
            let _ = timeout(HEARTBEAT, has_news).await;
        }
        Ok(())
    }

    /// The name of the bell of the holder with `token`, as an SQL expression.
    fn bell(&self, token: Option<FencingToken>) -> String {
        let token = token.map_or(0, FencingToken::get);
        format!(
            "CONCAT('fence:b:', SHA2(CONCAT({}, {token}), 224))",
            self.turn
        )
    }

    /// Resolves when the waiter has the lock, has left, or has stopped making attempts.
    async fn wait_over(&self) {
        let mut wish = self.wish.clone();
        while !self.time_left().is_zero() {
            let _ = timeout(self.time_left(), wish.changed()).await;
        }
    }

    /// How long the place lasts without another attempt.
    fn time_left(&self) -> Duration {
        let wish = self.wish();
        if wish.is_holder || !self.is_wanted() {
            return Duration::ZERO;
        }
        wish.max_silence.saturating_sub(wish.since.elapsed())
    }

    fn wish(&self) -> Wish {
        *self.wish.borrow()
    }

    fn is_wanted(&self) -> bool {
        self.wish.has_changed().is_ok()
    }
}

/// Runs a statement, and returns the text of its result.
async fn query(wire: &mut Wire, text: &str) -> Result<String, Ended> {
    let reply = timeout(REPLY_TIMEOUT, wire.query(text)).await;
    Ok(reply.map_err(|_| Ended::Failed)??.rows.concat().concat())
}
