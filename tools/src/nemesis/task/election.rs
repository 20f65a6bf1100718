//! Plans in which a task is a candidate in an election, and leads for a short time.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fencelock::{LockError, Term};
use lock_testkit::nemesis::{Writer, now};
use lock_testkit::{End, History, Hold};
use tokio::time::{sleep, timeout};

use super::{Task, write};
use crate::nemesis::broken::Broken;
use crate::nemesis::plan::{Plan, Way};

/// How long a candidate waits if its plan has no wait. An election has no single attempt.
const BRIEFLY: Duration = Duration::from_millis(300);

/// What the terms of one candidate share.
struct Candidate<'a> {
    plan: &'a Plan,
    who: &'a str,
    history: &'a History,
    register: SocketAddr,
    /// A moment before the first attempt. Each term takes the next nanosecond, because the history
    /// tells the holds of one holder apart by this moment.
    called: AtomicU64,
}

impl Task {
    pub(super) async fn stand_for_election(&mut self, plan: &Plan) -> Result<(), LockError> {
        let candidate = Candidate {
            plan,
            who: &self.who,
            history: &self.history,
            register: self.register,
            called: now().into(),
        };
        let wait = match plan.way {
            Way::Try => BRIEFLY,
            Way::Wait(time) | Way::Drop(time) => time,
        };
        let election = self.locks_for(plan).election(&plan.key);
        let candidate = &candidate;
        let running = election.run(move |term| candidate.lead(term));
        let limit = wait.saturating_add(plan.pace.saturating_mul(plan.steps));
        match timeout(limit, running).await {
            Ok(result) => result?,
            Err(_) => return self.give_up(),
        }
        if self.broken == Some(Broken::Leader) {
            self.believe_for_too_long(&plan.key);
        }
        Ok(())
    }
}

impl Candidate<'_> {
    /// A term does not expose its deadline. So it is recorded up to the last moment at which it was
    /// seen to be valid. Each record replaces the one before.
    async fn lead(&self, term: Term) {
        let mut writer = Writer::new(self.register);
        let mut hold = Hold {
            key: self.plan.key.clone(),
            who: self.who.to_owned(),
            called: self.called.fetch_add(1, Ordering::Relaxed),
            granted: now(),
            valid_until: 0,
            ended: None,
            end: End::Open,
            token: Some(term.token().get()),
        };
        for step in 0..=self.plan.steps {
            let checked = now();
            if term.is_held() {
                hold.valid_until = checked;
            }
            if step == self.plan.steps {
                (hold.ended, hold.end) = (Some(checked), End::Released);
                return self.history.add(hold);
            }
            self.history.add(hold.clone());
            write(&mut writer, &hold.key, self.who, term.token()).await;
            sleep(self.plan.pace).await;
        }
    }
}
