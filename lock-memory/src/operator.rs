//! For operators: all holders and waiters of a lock, and removing or revoking some of the holders.

use lock_core::backend::force::{ForceCondition, ForceOutcome, ForcedHolders, LockDetails};
use lock_core::backend::{BackendError, LockKey, Moment};

use crate::store::Store;

impl Store {
    pub(crate) fn details(&self, key: &LockKey) -> LockDetails {
        let (shard, now) = (self.shard(key), Moment::now());
        let holders = shard.entry(key, &now).map(|entry| entry.details(&now));
        let waiters = shard.waiters.get(key).map(|waiters| waiters.details(&now));
        LockDetails::new(
            holders.unwrap_or_default(),
            Some(waiters.unwrap_or_default()),
        )
    }

    pub(crate) fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let (forced, wakeups) = {
            let (mut shard, now) = (self.shard(key), Moment::now());
            let Some(entry) = shard.entry_mut(key, &now) else {
                return Ok(ForceOutcome::Free);
            };
            let (owners, holders) = entry.matching(condition, &now);
            let Some(more) = owners.len().checked_sub(1) else {
                return Ok(ForceOutcome::NoMatch(entry.describe(&now)));
            };
            let others = entry.others(&now).saturating_sub(more);
            let mut fencing = None;
            if others == 0 {
                fencing = Some(self.reserve(1)?.first());
                shard.entries.remove(key);
            } else {
                for owner in &owners {
                    entry.remove(owner, &now);
                }
            }
            let forced = ForcedHolders::new(holders, others, fencing);
            (forced, shard.wakeups(key, &now))
        };
        wakeups.send();
        Ok(ForceOutcome::Released(forced))
    }

    pub(crate) fn revoke(&self, key: &LockKey, condition: &ForceCondition) -> ForceOutcome {
        let mut shard = self.shard(key);
        let now = Moment::now();
        let Some(entry) = shard.entry_mut(key, &now) else {
            return ForceOutcome::Free;
        };
        let (owners, holders) = entry.matching(condition, &now);
        let Some(more) = owners.len().checked_sub(1) else {
            return ForceOutcome::NoMatch(entry.describe(&now));
        };
        for owner in &owners {
            if let Some(hold) = entry.holder_mut(owner, &now) {
                hold.owner = owner.revoked();
            }
        }
        let others = entry.others(&now).saturating_sub(more);
        ForceOutcome::Released(ForcedHolders::new(holders, others, None))
    }
}
