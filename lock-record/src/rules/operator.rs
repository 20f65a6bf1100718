//! The steps for operators: listing all holders and waiters, and removing or revoking holders.

use std::collections::HashSet;
use std::time::Duration;

use lock_core::backend::force::{
    Age, ForceCondition, ForceOutcome, ForcedHolders, HolderDetails, LockDetails, WaiterDetails,
};
use lock_core::backend::{BackendError, BackendErrorKind};

use super::{Entry, LockState, Now, Step, Waiter, stranger};

impl<N: Default> LockState<N> {
    /// Describes the holders and the waiters. `wall` is the current time since the Unix epoch, and
    /// is used to compute the age of each holder. The result's `waiters` field is always `Some`. If
    /// the store does not queue waiters, the caller must set that field to `None`.
    #[must_use]
    pub fn details(&self, wall: Duration) -> LockDetails {
        let holder = |entry: &Entry<N>| {
            // No client has seen the grant of such an entry.
            let age = Some(Age::exactly(wall.saturating_sub(entry.granted)));
            let age = age.filter(|_| !is_stranger(entry));
            HolderDetails::new(self.describe(entry), age, Some(entry.at_most))
        };
        let waiter = |waiter: &Waiter| WaiterDetails::new(None, Some(waiter.at_most));
        let waiters = self.waiters.iter().map(waiter).collect();
        LockDetails::new(self.entries.iter().map(holder).collect(), Some(waiters))
    }

    /// Applies a forced release to the entries that match `condition`. If no entry remains, also
    /// reserves a fencing token that is greater than the tokens of the removed holders.
    ///
    /// # Errors
    ///
    /// Fails if the next fencing token would reach the limit of 2^53. In that case, the state is
    /// unchanged.
    pub fn force_if(
        &mut self,
        condition: &ForceCondition,
        now: Now,
    ) -> Result<Step<ForceOutcome>, BackendError> {
        let Some(longest) = self.holder() else {
            return Ok(Step::unchanged(ForceOutcome::Free));
        };
        let all = self.entries.iter();
        let all = all.map(|entry| (entry.owner.clone(), self.describe(entry)));
        let (owners, holders): (HashSet<_>, Vec<_>) =
            all.filter(|(_, holder)| condition.matches(holder)).unzip();
        if holders.is_empty() {
            return Ok(Step::unchanged(ForceOutcome::NoMatch(longest)));
        }
        let others = self.entries.len().saturating_sub(holders.len());
        let reserved = (others == 0).then(|| self.reserve(1, now)).transpose()?;
        self.entries.retain(|entry| !owners.contains(&entry.owner));
        let forced = ForcedHolders::new(holders, others, reserved.map(|tokens| tokens.last()));
        Ok(self.released(ForceOutcome::Released(forced)))
    }

    /// Revokes the entries that match `condition`: they get another owner, and keep their expiry.
    ///
    /// # Errors
    ///
    /// Fails if a matching entry belongs to another library, whose holder would not notice. In that
    /// case, the state is unchanged.
    pub fn revoke(
        &mut self,
        condition: &ForceCondition,
    ) -> Result<Step<ForceOutcome>, BackendError> {
        let Some(longest) = self.holder() else {
            return Ok(Step::unchanged(ForceOutcome::Free));
        };
        let mut owners = HashSet::new();
        let mut holders = Vec::new();
        for entry in &self.entries {
            let holder = self.describe(entry);
            if !condition.matches(&holder) {
                continue;
            }
            if is_stranger(entry) {
                let what = "revoking the lock of another library";
                return Err(BackendError::new(BackendErrorKind::Unsupported, what));
            }
            owners.insert(entry.owner.clone());
            holders.push(holder);
        }
        if holders.is_empty() {
            return Ok(Step::unchanged(ForceOutcome::NoMatch(longest)));
        }
        for entry in &mut self.entries {
            if owners.contains(&entry.owner) {
                entry.owner = entry.owner.revoked();
            }
        }
        let others = self.entries.len().saturating_sub(holders.len());
        let revoked = ForcedHolders::new(holders, others, None);
        Ok(Step::changed(ForceOutcome::Released(revoked)))
    }
}

fn is_stranger<N>(entry: &Entry<N>) -> bool {
    entry.owner.expose().starts_with(stranger("").expose())
}
