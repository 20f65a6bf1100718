//! Releases: one transaction for an exclusive lock, and two for a lock with several holders.

use lock_core::backend::{BackendError, LockKey, Owner, Ownership};

use super::{Outcome, Store};
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Value};

impl Store {
    pub(crate) async fn release(
        &self,
        lock: &LockKey,
        owner: &Owner,
    ) -> Result<Ownership, BackendError> {
        let directory = self.folder.directory(lock);
        let (mut key, mut limit) = (Keys::one(&directory.slot(0)), 1);
        loop {
            let beginning = Value::beginning_with_owner(limit, owner.expose());
            let is_ours = key.have_values_beginning_with(&beginning);
            let change = self.change(&directory, is_ours, [key.delete()], Effect::Changes);
            let entries = match change.await? {
                Outcome::Refused(entries) => entries,
                Outcome::Applied(response) => {
                    let deleted = Entries::decode(&directory, response.into_keys());
                    if let Some((stored, value)) = deleted.ours().find(|(_, it)| !it.is_fixed) {
                        self.leases.put_back(stored.lease, value.ttl, value.term);
                    }
                    return Ok(Ownership::Held);
                }
            };
            let Some((stored, value)) = entries.of(owner) else {
                return entries.for_stranger();
            };
            (key, limit) = (Keys::one(&stored.key), value.limit);
        }
    }
}
