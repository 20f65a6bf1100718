//! Plans with several locks at once.

use std::collections::BTreeMap;

use fencelock::LockError;
use tokio::time::{sleep, timeout};

use super::{Belief, Task};
use crate::nemesis::broken::Broken;
use crate::nemesis::plan::{Ending, Plan, Way};

impl Task {
    pub(super) async fn hold_set(&mut self, plan: &Plan) -> Result<(), LockError> {
        let keys = || plan.other_keys.iter().chain([&plan.key]);
        let attempts = keys().map(|key| (key.as_str(), self.attempt(plan, key)));
        let mut attempts: BTreeMap<_, _> = attempts.collect();
        let set = self.locks_for(plan).all(keys()).permits(self.limit(plan));
        let all = match plan.way {
            Way::Try => set.try_acquire().await?,
            Way::Wait(wait) => set.with_wait(wait).acquire().await?,
            Way::Drop(patience) => match timeout(patience, set.acquire()).await {
                Ok(result) => result?,
                Err(_) => return self.give_up(),
            },
        };
        // After `all`, so that the records end before a drop releases the locks.
        let mut holds = Vec::new();
        for guard in all.guards() {
            let attempt = attempts.remove(guard.key().name());
            let attempt = attempt.unwrap_or_else(|| panic!("{} was not asked for", guard.key()));
            holds.push(self.believe(attempt, guard));
        }
        assert!(attempts.is_empty(), "a set lacks {:?}", attempts.keys());
        for _ in 0..plan.steps {
            for (guard, hold) in all.guards().iter().zip(&holds) {
                hold.renewed(guard);
                self.write(guard).await;
            }
            all.run(sleep(plan.pace)).await?;
        }
        holds.into_iter().for_each(Belief::released);
        match plan.ending {
            Ending::Drop => drop(all),
            _ => all.release().await?,
        }
        if self.broken == Some(Broken::Set) {
            self.believe_for_too_long(&plan.key);
        }
        Ok(())
    }
}
