//! The steps of the reference model for operators.

use lock_core::backend::force::{
    Age, ForceCondition, ForceOutcome, ForcedHolders, HolderDetails, LockDetails, WaiterDetails,
};
use lock_core::{Holder, Owner};

use super::{Honest, StoredEntry};

impl Honest {
    /// See [`lock_core::ForceRelease::details`].
    #[must_use]
    pub fn details(&self, key: &str) -> LockDetails {
        let holder = |kept: &StoredEntry| {
            let age = Age::exactly(kept.granted.elapsed());
            HolderDetails::new(self.holder(kept), Some(age), Some(kept.at_most))
        };
        let queued = self.queues.get(key).into_iter().flatten();
        let alive = queued.filter(|(_, heard)| heard.elapsed() < self.patience);
        let waiters = alive.map(|_| WaiterDetails::new(None, None)).collect();
        let holders = self.living(key).into_iter().map(holder).collect();
        LockDetails::new(holders, self.in_order.then_some(waiters))
    }

    /// See [`lock_core::ForceRelease::force_release_if`].
    pub fn force_release_if(&mut self, key: &str, condition: &ForceCondition) -> ForceOutcome {
        let Some(longest) = self.inspect(key) else {
            return ForceOutcome::Free;
        };
        let (owners, holders) = self.matching(key, condition);
        if holders.is_empty() {
            return ForceOutcome::NoMatch(longest);
        }
        for owner in &owners {
            self.release(key, owner);
        }
        let others = self.living(key).len();
        let reserved = (others == 0).then(|| self.reserve(1).fencing).flatten();
        let fencing = reserved.map(|range| range.first());
        ForceOutcome::Released(ForcedHolders::new(holders, others, fencing))
    }

    /// See [`lock_core::ForceRelease::revoke`].
    pub fn revoke(&mut self, key: &str, condition: &ForceCondition) -> ForceOutcome {
        let Some(longest) = self.inspect(key) else {
            return ForceOutcome::Free;
        };
        let (owners, holders) = self.matching(key, condition);
        if holders.is_empty() {
            return ForceOutcome::NoMatch(longest);
        }
        for kept in self.kept.get_mut(key).into_iter().flatten() {
            if owners.contains(&kept.owner) {
                kept.owner = kept.owner.revoked();
            }
        }
        let others = self.living(key).len().saturating_sub(holders.len());
        ForceOutcome::Released(ForcedHolders::new(holders, others, None))
    }

    fn matching(&self, key: &str, condition: &ForceCondition) -> (Vec<Owner>, Vec<Holder>) {
        let all = self.living(key).into_iter();
        let all = all.map(|kept| (kept.owner.clone(), self.holder(kept)));
        all.filter(|(_, holder)| condition.matches(holder)).unzip()
    }
}
