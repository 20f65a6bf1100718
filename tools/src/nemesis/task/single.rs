//! Plans with one lock.

use std::time::Duration;

use fencelock::{DistributedLock, LockError, LockGuard};
use lock_testkit::Attempted;
use tokio::time::{sleep, timeout};

use super::{Belief, Task};
use crate::nemesis::broken::Broken;
use crate::nemesis::plan::{Change, Ending, Plan, Way};

/// By how much a store may end a period early: its clock counts milliseconds, and may be 1 % fast.
const DRIFT: Duration = Duration::from_millis(15);

impl Task {
    pub(super) async fn hold_single(&mut self, plan: &Plan) -> Result<(), LockError> {
        let lock = self.locks_for(plan).lock(&plan.key);
        let lock = lock.permits(self.limit(plan));
        match plan.ending {
            Ending::With => self.hold_within(plan, lock).await,
            _ => self.hold(plan, lock).await,
        }
    }

    async fn hold_within(&mut self, plan: &Plan, lock: DistributedLock) -> Result<(), LockError> {
        let attempt = self.attempt(plan, &plan.key);
        let wait = match plan.way {
            Way::Try => Duration::ZERO,
            Way::Wait(time) | Way::Drop(time) => time,
        };
        let body = async |guard: &LockGuard| {
            let hold = self.believe(attempt, guard);
            self.use_lock(plan, guard, &hold).await?;
            hold.released();
            Ok(())
        };
        lock.with_wait(wait).with(body).await
    }

    async fn hold(&mut self, plan: &Plan, lock: DistributedLock) -> Result<(), LockError> {
        // The period of `keep_for` counts from the grant, which is not before this moment.
        let period_start = self.attempt(plan, &plan.key);
        let attempt = self.attempt(plan, &plan.key);
        let guard = match plan.way {
            Way::Try => lock.try_acquire().await?,
            Way::Wait(wait) => lock.with_wait(wait).acquire().await?,
            Way::Drop(patience) => match timeout(patience, lock.acquire()).await {
                Ok(result) => result?,
                Err(_) => return self.give_up(),
            },
        };
        let hold = self.believe(attempt, &guard);
        if let Err(error) = self.use_lock(plan, &guard, &hold).await {
            drop(hold);
            if plan.late {
                self.write(&guard).await;
            }
            return Err(error);
        }
        hold.released();
        match plan.ending {
            Ending::Release | Ending::With => guard.release().await?,
            Ending::Drop => drop(guard),
            Ending::LeaveToExpire => guard.leave_to_expire(),
            Ending::HandOver => self.hand_over(plan, guard).await?,
            Ending::KeepFor(period) => self.keep(plan, guard, period_start, period).await?,
        }
        Ok(())
    }

    /// Hands the lock over, here to the same task.
    async fn hand_over(&mut self, plan: &Plan, guard: LockGuard) -> Result<(), LockError> {
        let ticket = guard.into_ticket().await.map_err(|(_, error)| error)?;
        let attempt = self.attempt(plan, &plan.key);
        let locks = self.locks.clone().with_ttl(plan.ttl);
        let guard = locks.resume(&ticket).await?;
        let hold = self.believe(attempt, &guard);
        self.write(&guard).await;
        hold.renewed(&guard);
        hold.released();
        self.count("handed over");
        guard.release().await
    }

    /// Keeps the lock, and records the rest of the period as a hold: nobody else may get the lock.
    async fn keep(
        &mut self,
        plan: &Plan,
        guard: LockGuard,
        start: Attempted,
        period: Duration,
    ) -> Result<(), LockError> {
        if self.broken == Some(Broken::Keep) {
            guard.release().await?;
            self.believe_for_too_long(&plan.key);
            return Ok(());
        }
        guard.keep_for(period).await?;
        drop(start.granted_for(period.saturating_sub(DRIFT), None));
        Ok(())
    }

    async fn use_lock(
        &mut self,
        plan: &Plan,
        guard: &LockGuard,
        hold: &Belief,
    ) -> Result<(), LockError> {
        let broken = self.broken == Some(Broken::Clock);
        self.write(guard).await;
        if broken && plan.careless {
            sleep(plan.ttl).await;
        }
        for step in 0..plan.steps {
            if plan.careless || broken {
                sleep(plan.pace).await;
            } else {
                guard.run(sleep(plan.pace)).await?;
            }
            if !broken {
                hold.renewed(guard);
            }
            if let Some((at, change)) = plan.change
                && at == step
                && !broken
            {
                self.change(change, guard, hold).await?;
            }
            self.write(guard).await;
        }
        Ok(())
    }

    async fn change(
        &mut self,
        change: Change,
        guard: &LockGuard,
        hold: &Belief,
    ) -> Result<(), LockError> {
        let changed = match change {
            Change::Extend(time) => guard.extend(time).await,
            Change::Shorten(ttl) => {
                hold.shortening(ttl);
                guard.renew_for(ttl).await
            }
        };
        match changed {
            Ok(()) => hold.renewed(guard),
            Err(error @ LockError::Lost { .. }) => return Err(error),
            Err(error) => self.count_error(&error),
        }
        Ok(())
    }
}
