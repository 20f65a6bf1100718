//! A handle that follows a candidate, and has no effect on it.

use std::fmt;

use tokio::sync::watch;

use super::candidate::{Candidate, State, wait_for_term};

impl Candidate {
    /// A handle that only observes this candidate.
    #[must_use]
    pub fn observer(&self) -> CandidateObserver {
        CandidateObserver {
            state: self.state.clone(),
            seen: 0,
            has_reported_leader: false,
        }
    }
}

/// Tells whether a [`Candidate`] leads, and does not keep its candidacy alive. Created by
/// [`Candidate::observer`], and cheap to clone.
///
/// Do not use it for a readiness probe. A standby that is never ready blocks a rolling update.
///
/// ```
/// # use lock_core::Locks;
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) {
/// let candidate = locks.election("scheduler").spawn();
/// let observer = candidate.observer();
/// let role = move || if observer.is_leader() { "leader" } else { "standby" };
/// # }
/// ```
#[derive(Clone)]
pub struct CandidateObserver {
    state: watch::Sender<State>,
    /// The number of the last term that `changed` has reported, or 0.
    seen: u64,
    /// Whether `changed` last returned `Some(true)`, and so must report the end of that term next.
    has_reported_leader: bool,
}

impl CandidateObserver {
    /// See [`Candidate::is_leader`].
    #[must_use]
    pub fn is_leader(&self) -> bool {
        let latest = self.state.borrow().latest_term();
        latest.is_some_and(|(_, term)| term.is_held())
    }

    /// See [`Candidate::has_ended`]. It is also true once the candidate was dropped.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.state.borrow().has_ended()
    }

    /// Waits for the next change of the leadership, and returns whether the candidate leads.
    ///
    /// - `Some(true)`: it leads at this moment. [`Candidate::term`] has the fencing token.
    /// - `Some(false)`: that term has ended. The call returns by the term's deadline, even if the
    ///   store does not respond.
    /// - `None`: the candidacy has ended, and [`Candidate::stop`] says why. All later calls return
    ///   `None` immediately.
    ///
    /// Each `Some(true)` is followed by one `Some(false)`, even if the next term has already begun
    /// or the candidacy has ended. There is no queue: a term that begins and ends between two calls
    /// is not reported.
    ///
    /// The first call waits until the candidate leads, and returns immediately if it already does.
    /// Each task can wait with its own observer. A clone continues from the last result of the
    /// original, and is then independent of it.
    ///
    /// [`Term::run`](crate::Term::run) is safer for the leader's work. A task that you stop after
    /// `Some(false)` runs a little longer than its term. If that task dies, the candidate keeps
    /// leading.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect: the next call returns the change.
    ///
    /// ```
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// let candidate = locks.election("scheduler").spawn();
    /// let mut observer = candidate.observer();
    /// let (sender, leadership) = tokio::sync::watch::channel(false);
    /// tokio::spawn(async move {
    ///     while let Some(is_leader) = observer.changed().await {
    ///         sender.send_replace(is_leader);
    ///     }
    /// });
    /// # }
    /// ```
    pub async fn changed(&mut self) -> Option<bool> {
        if self.has_reported_leader {
            let latest = self.state.borrow().latest_term();
            if let Some((_, term)) = latest.filter(|(number, _)| *number == self.seen) {
                // This has its own timer, so it does not depend on the candidate's task.
                term.lost().await;
            }
        } else {
            (self.seen, _) = wait_for_term(&self.state, self.seen).await?;
        }
        self.has_reported_leader = !self.has_reported_leader;
        Some(self.has_reported_leader)
    }
}

impl fmt::Debug for CandidateObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CandidateObserver")
            .field("is_leader", &self.is_leader())
            .field("has_ended", &self.has_ended())
            .finish()
    }
}
