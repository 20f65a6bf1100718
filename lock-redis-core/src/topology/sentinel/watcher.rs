//! The task that polls the sentinels to detect a change of the primary.
//!
//! It polls, because a subscription to `+switch-master` needs more permissions. It runs on
//! lock-core's thread for connections, so it also works while the application's runtimes are
//! blocked.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::SharedRuntime;
use lock_core::backend::kit::boxed;
use tokio::sync::watch;

use super::query::{SentinelQuery, no_answer};
use super::votes::Votes;
use crate::connect::endpoint::{Address, Endpoint};
use crate::errors::failure::{Failure, FailureKind};

/// The delay between two queries to a sentinel.
const PAUSE: Duration = Duration::from_millis(250);

/// The delay after a failure, when the next query may need a new connection.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(750);

/// Starts the task. The task ends when this and all its [`Switch`]es are dropped.
pub(super) struct Watcher {
    state: Arc<State>,
    _keeps_task: watch::Receiver<Vec<Address>>,
    /// The process that runs the task, or 0. A forked child needs a task of its own.
    process: AtomicU32,
}

/// What the task shares with the callers that connect.
struct State {
    query: SentinelQuery,
    votes: watch::Sender<Votes>,
    /// The servers that most sentinels last reported: see [`Votes::leaders`]. Changed only while
    /// `votes` is locked.
    leaders: watch::Sender<Vec<Address>>,
}

/// Signals that the sentinels have reported other servers since a connection was opened.
#[derive(Clone)]
pub(crate) struct Switch(watch::Receiver<Vec<Address>>);

impl Watcher {
    pub(super) fn new(query: SentinelQuery) -> Self {
        let (leaders, _keeps_task) = watch::channel(Vec::new());
        let votes = watch::Sender::new(Votes::new(query.sentinels.len()));
        Self {
            state: Arc::new(State {
                query,
                votes,
                leaders,
            }),
            _keeps_task,
            process: AtomicU32::new(0),
        }
    }

    pub(super) fn query(&self) -> &SentinelQuery {
        &self.state.query
    }

    /// Returns the servers that most sentinels report, and a signal for the next change. The first
    /// call waits up to `patience` for all responses that can change the result.
    pub(super) async fn leaders(
        &self,
        patience: Duration,
    ) -> Result<(Vec<Address>, Switch), Failure> {
        self.start()?;
        self.state.leaders(patience).await
    }

    /// Starts the task if it does not run.
    fn start(&self) -> Result<(), Failure> {
        let no_thread = || {
            Failure::new(
                FailureKind::NotSent,
                "cannot start the library's background thread",
            )
        };
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        let (process, state) = (std::process::id(), Arc::clone(&self.state));
        let parent = self.process.swap(process, Ordering::Relaxed);
        if parent == process {
            return Ok(());
        }
        if parent != 0 {
            state.votes.send_modify(|votes| {
                *votes = Votes::new(state.query.sentinels.len());
                state.publish(Vec::new());
            });
        }
        runtime.handle().clone().spawn(boxed(async move {
            state.poll_all().await;
            // The thread runs while it has a user.
            drop(runtime);
        }));
        Ok(())
    }
}

impl Switch {
    pub(crate) fn has_happened(&self) -> bool {
        self.0.has_changed().unwrap_or(true)
    }

    pub(crate) async fn happened(mut self) {
        let _ = self.0.changed().await;
    }
}

impl State {
    async fn leaders(&self, patience: Duration) -> Result<(Vec<Address>, Switch), Failure> {
        let has_leaders = || !self.leaders.borrow().is_empty();
        let mut changes = self.votes.subscribe();
        let is_known = changes.wait_for(|votes| votes.have_all_failed() || has_leaders());
        drop(tokio::time::timeout(patience, is_known).await);
        let votes = self.votes.borrow();
        if !has_leaders() {
            // The remaining sentinels count as unresponsive until they respond.
            self.publish(votes.leading());
        }
        let mut switch = self.leaders.subscribe();
        let leaders = switch.borrow_and_update().clone();
        if leaders.is_empty() || votes.have_all_failed() {
            return Err(votes.last_failure().unwrap_or_else(no_answer));
        }
        Ok((leaders, Switch(switch)))
    }

    fn publish(&self, new: Vec<Address>) {
        self.leaders
            .send_if_modified(|leaders| std::mem::replace(leaders, new) != *leaders);
    }

    /// Polls each sentinel independently, so that an unresponsive one does not delay the others.
    /// The leaders stay unchanged while the votes are inconclusive.
    async fn poll_all(&self) {
        let sentinels = self.query.sentinels.iter().enumerate();
        let loops = sentinels.map(|(index, sentinel)| boxed(self.poll(index, sentinel)));
        tokio::select! {
            () = self.leaders.closed() => {}
            _ = join_all(loops) => {}
        }
    }

    async fn poll(&self, index: usize, sentinel: &Endpoint) {
        let (mut connection, mut has_failed) = (None, false);
        loop {
            let (was_connected, period) = (connection.is_some(), self.votes.borrow().period());
            let answer = self.query.ask(sentinel, &mut connection).await;
            // A broken connection does not mean that the sentinel is down. Without its vote, a
            // minority could decide until the next query.
            let has_broken = was_connected && connection.is_none();
            let pause = match answer {
                Ok(_) => PAUSE,
                Err(_) if has_broken => Duration::ZERO,
                Err(_) => PAUSE_AFTER_FAILURE,
            };
            let has_recovered = std::mem::replace(&mut has_failed, answer.is_err()) && !has_failed;
            self.votes.send_modify(|votes| {
                if has_recovered {
                    votes.record_recovery();
                }
                match answer {
                    Ok(primary) => votes.record_answer(index, primary),
                    Err(_) if has_broken => votes.expect_answer(index),
                    Err(failure) => votes.record_failure(index, period, failure),
                }
                if let Some(leaders) = votes.leaders() {
                    self.publish(leaders);
                }
            });
            tokio::time::sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests;
