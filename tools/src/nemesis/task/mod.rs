//! One task of a worker: takes locks, works, writes with fencing tokens, and records when it held a
//! lock.
#![allow(
    clippy::panic,
    reason = "a task that finds what must not be ends its process with it"
)]

mod belief;
mod election;
mod set;
mod single;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use fastrand::Rng;
use fencelock::backend::UNLIMITED;
use fencelock::{FencingToken, LockError, LockGuard, Locks, RenewalPolicy};
use lock_testkit::nemesis::Writer;
use lock_testkit::{Attempted, History};
use tokio::sync::watch;
use tokio::time::sleep;

use super::broken::{Broken, TOO_LONG};
use super::plan::{Kind, LONGEST_ENTRY, Plan, Repertoire};
use super::progress::{PAUSE, Reporter, SERVED};
use belief::Belief;

/// One task of a worker.
pub(super) struct Task {
    pub(super) locks: Locks,
    pub(super) has_tokens: bool,
    pub(super) history: History,
    pub(super) outcomes: Arc<Mutex<BTreeMap<String, u64>>>,
    pub(super) progress: Reporter,
    pub(super) who: String,
    pub(super) register: SocketAddr,
    pub(super) writer: Writer,
    pub(super) broken: Option<Broken>,
    /// Whether a call of the current plan has failed or was given up.
    pub(super) has_failed: bool,
}

impl Task {
    /// `duty` is the kind on which this task must be served in each quiet period. It rests after
    /// that, so that the period also ends on a slow machine. Only the tasks with exclusive locks go
    /// on, so that the others still have competition.
    pub(super) async fn run(
        mut self,
        repertoire: Repertoire,
        duty: Kind,
        mut rng: Rng,
        is_over: watch::Receiver<bool>,
    ) {
        // A generator of its own, so that the length of a quiet period does not change later plans.
        let mut quiet_rng = rng.fork();
        let (mut period, mut due) = (None, SERVED);
        while !*is_over.borrow() {
            let present = self.progress.quiet_period();
            if present != period {
                (period, due) = (present, SERVED);
            }
            if period.is_none() {
                self.try_plan(&repertoire.draw(&mut rng)).await;
            } else if due == 0 && duty != Kind::Exclusive {
                sleep(PAUSE).await;
            } else {
                let plan = repertoire.draw_patient(duty, &mut quiet_rng);
                due = due.saturating_sub(self.try_plan(&plan).await.into());
            }
        }
    }

    /// Returns whether the task was served.
    async fn try_plan(&mut self, plan: &Plan) -> bool {
        self.has_failed = false;
        if let Err(error) = self.carry_out(plan).await {
            self.count_error(&error);
        }
        if !self.has_failed {
            self.count("work done");
            let reported = self.progress.report(plan.kind);
            reported.unwrap_or_else(|error| panic!("cannot report progress: {error}"));
        }
        sleep(plan.rest).await;
        !self.has_failed
    }

    async fn carry_out(&mut self, plan: &Plan) -> Result<(), LockError> {
        match (plan.kind, self.broken) {
            (_, Some(Broken::Lock)) => {
                let hold = self.attempt(plan, &plan.key);
                let hold = hold.granted_for(LONGEST_ENTRY, None);
                sleep(plan.pace.saturating_mul(plan.steps)).await;
                hold.released();
                Ok(())
            }
            (Kind::Set, Some(Broken::Progress)) => self.give_up(),
            (Kind::Set, _) => Box::pin(self.hold_set(plan)).await,
            (Kind::Election, _) => Box::pin(self.stand_for_election(plan)).await,
            _ => Box::pin(self.hold_single(plan)).await,
        }
    }

    /// The locks with the plan's options.
    fn locks_for(&self, plan: &Plan) -> Locks {
        let renewal = match self.broken {
            Some(Broken::Clock) => RenewalPolicy::never(),
            _ => plan.renewal,
        };
        self.locks.clone().with_ttl(plan.ttl).with_renewal(renewal)
    }

    /// The limit that the store is asked for.
    fn limit(&self, plan: &Plan) -> u32 {
        match self.broken {
            Some(Broken::Limit) => UNLIMITED,
            _ => plan.at_most,
        }
    }

    fn attempt(&self, plan: &Plan, key: &str) -> Attempted {
        self.history.attempt(key, &self.who).at_most(plan.at_most)
    }

    fn believe(&self, attempt: Attempted, guard: &LockGuard) -> Belief {
        self.count("granted");
        Belief::new(match self.broken {
            Some(Broken::Clock) => attempt.granted_for(TOO_LONG, self.token(guard)),
            Some(Broken::Token) => {
                let hold = attempt.granted_for(guard.remaining(), self.token(guard));
                hold.renewed(guard);
                hold
            }
            _ => attempt.granted(guard),
        })
    }

    /// Records that the task relies on `key` from now on, although it has released the lock.
    fn believe_for_too_long(&self, key: &str) {
        let attempt = self.history.attempt(key, &self.who);
        drop(attempt.granted_for(TOO_LONG, None));
    }

    /// The token to write with.
    fn token(&self, guard: &LockGuard) -> Option<FencingToken> {
        let token = guard.fencing_token()?;
        if self.broken != Some(Broken::Token) {
            return Some(token);
        }
        // Up to a million back, and rounded. The same token always gives the same result.
        let back = token.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 44;
        Some(FencingToken::new(
            token.get().saturating_sub(back) >> 13 << 13,
        ))
    }

    /// Does not check the guard: the register checks the token.
    async fn write(&mut self, guard: &LockGuard) {
        if !self.has_tokens {
            return;
        }
        let (key, token) = (guard.key().name(), self.token(guard));
        let token = token.unwrap_or_else(|| panic!("a grant of {key} without a token"));
        if !write(&mut self.writer, key, &self.who, token).await {
            self.count("write refused");
        }
    }

    /// Ends a plan whose call was dropped before it got the lock.
    fn give_up(&mut self) -> Result<(), LockError> {
        self.has_failed = true;
        self.count("acquire dropped");
        Ok(())
    }

    /// Counts the errors that a fault can cause. Every other error ends the worker.
    fn count_error(&mut self, error: &LockError) {
        self.has_failed = true;
        self.count(match error {
            LockError::Busy { .. } => "busy",
            LockError::TimedOut { .. } => "busy until the wait was over",
            LockError::Backend {
                transient: true, ..
            } => "store failed",
            LockError::Unknown { .. } => "outcome unknown",
            LockError::Late { .. } => "granted too late",
            LockError::Lost { reason, .. } => return self.count(&format!("lost: {reason}")),
            other => panic!("unexpected error that no injected fault explains: {other}"),
        });
    }

    fn count(&self, outcome: &str) {
        let mut outcomes = self.outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        let count = outcomes.entry(outcome.to_owned()).or_default();
        *count = count.saturating_add(1);
    }
}

/// Writes to the register, and returns whether it has admitted that.
async fn write(writer: &mut Writer, key: &str, who: &str, token: FencingToken) -> bool {
    let written = writer.write(key, who, token).await;
    written.unwrap_or_else(|error| panic!("the register: {error}"))
}
