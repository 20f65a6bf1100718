//! The task that notices a switch of the primary.
//!
//! It polls, because a subscription to `+switch-master` needs more rights. It runs on lock-core's
//! thread for connections, so it also works while the application's runtimes are blocked.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::SharedRuntime;
use tokio::sync::watch;

use super::question::Question;
use super::votes::Votes;
use crate::connect::endpoint::Address;
use crate::driver::Client;
use crate::errors::failure::{Failure, FailureKind};

/// The pause between two questions to a sentinel.
const PAUSE: Duration = Duration::from_millis(250);

/// The same after a failure, when the next question may need a new connection.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(750);

/// How much longer than a request's connection the task's may take. No caller waits for it.
const EXTRA_TIME: Duration = Duration::from_secs(5);

/// The servers that most sentinels have named last: see [`Votes::leaders`].
type Leaders = watch::Sender<Vec<Address>>;

/// Starts the task. The task ends when this and all its [`Switch`]es are dropped.
pub(super) struct Watcher {
    leaders: Leaders,
    _keeps_task: watch::Receiver<Vec<Address>>,
    /// The process that runs the task, or 0. A forked child needs a task of its own.
    process: AtomicU32,
    votes: Arc<Mutex<Votes>>,
}

/// Signals that the sentinels have named other servers since a connection was opened.
pub(crate) struct Switch(watch::Receiver<Vec<Address>>);

impl Watcher {
    pub(super) fn new(sentinels: usize) -> Self {
        let (leaders, _keeps_task) = watch::channel(Vec::new());
        Self {
            leaders,
            _keeps_task,
            process: AtomicU32::new(0),
            votes: Arc::new(Mutex::new(Votes::new(sentinels))),
        }
    }

    /// The server that more than half of all sentinels have named in their last answers. The task
    /// waits longer for them than a new connection can.
    pub(super) fn majority(&self) -> Option<Address> {
        let votes = self.votes.lock().unwrap_or_else(PoisonError::into_inner);
        votes.majority().cloned()
    }

    /// Returns the signal for a connection to one of `leaders`, which the sentinels have just
    /// named. Starts the task if it does not run.
    pub(super) fn watch<C: Client>(
        &self,
        question: &Arc<Question<C>>,
        leaders: &[Address],
    ) -> Result<Switch, Failure> {
        let no_thread = || Failure::new(FailureKind::NotSent, "the system has no thread left");
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        let process = std::process::id();
        if self.process.swap(process, Ordering::Relaxed) != process {
            let polling = poll(
                Arc::clone(question),
                Arc::clone(&self.votes),
                self.leaders.clone(),
            );
            runtime.handle().clone().spawn(async move {
                polling.await;
                // The thread runs while it has a user.
                drop(runtime);
            });
        }
        publish(&self.leaders, leaders);
        let mut switch = self.leaders.subscribe();
        if *switch.borrow_and_update() != leaders {
            switch.mark_changed();
        }
        Ok(Switch(switch))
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

fn publish(leaders: &Leaders, new: &[Address]) {
    leaders.send_if_modified(|old| std::mem::replace(old, new.to_vec()) != new);
}

/// Asks each sentinel at its own pace, so that a silent one delays no other. While none answers,
/// the leaders stay.
async fn poll<C: Client>(question: Arc<Question<C>>, votes: Arc<Mutex<Votes>>, leaders: Leaders) {
    let count = |index, answer| {
        let mut votes = votes.lock().unwrap_or_else(PoisonError::into_inner);
        votes.set(index, answer);
        if let Some(new) = votes.leaders() {
            publish(&leaders, &new);
        }
    };
    let (question, count) = (&*question, &count);
    let sentinels = question.sentinels.iter().enumerate();
    let loops = sentinels.map(|(index, sentinel)| async move {
        let (mut connection, mut pause) = (None, PAUSE);
        let limit = sentinel.connect_timeout.saturating_add(EXTRA_TIME);
        loop {
            tokio::time::sleep(pause).await;
            let answer = question.ask(sentinel, &mut connection, limit).await.ok();
            pause = answer.as_ref().map_or(PAUSE_AFTER_FAILURE, |_| PAUSE);
            count(index, answer);
        }
    });
    tokio::select! {
        () = leaders.closed() => {}
        _ = join_all(loops) => {}
    }
}

#[cfg(test)]
mod tests;
