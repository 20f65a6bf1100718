//! Pins an entry to its holder, so that a write can depend on the existence of that entry.
//!
//! A *write condition* of etcd is true as long as the entry that one grant created exists. That
//! excludes other holders only if none of them ever uses the same entry. A hand-off and a ticket
//! both keep the entry, so a pinned lease allows neither.
//!
//! Pinning, a hand-off and a ticket each decide under the lease's mutex, and the latter two end the
//! lease in the same step. So if they race, either the pin fails, or the entry stays with its
//! holder. For the same reason, a lease that came from a hand-off can be pinned: none of the
//! earlier holders of its entry has a condition.

use super::Lease;
use super::state::Transfer;
use crate::backend::LockBackend;
use crate::runtime::clock::Moment;
use crate::types::error::LockError;
use crate::types::fencing::FencingToken;

impl Lease {
    /// Forbids hand-offs and tickets, and returns the fencing token. The store granted that token
    /// when it created the entry. After an error, the lease can be transferred as before.
    pub(crate) fn pin_entry(&self, backend: &dyn LockBackend) -> Result<FencingToken, LockError> {
        let Some(fencing) = self.fencing else {
            return Err(self.unsupported("a write condition for a lock without a fencing token"));
        };
        // The token of another store could match the entry of another holder by chance.
        if self.store().address() != backend.address() {
            return Err(LockError::invalid(
                "lock",
                "it is held in another store; use the backend with which you acquired it",
            ));
        }
        if !self.chain.is_new_exclusive {
            return Err(self.unsupported(
                "a write condition for a reader, a semaphore, or a lock that was resumed from a \
                 ticket",
            ));
        }
        let mut state = self.state();
        self.check_deadline(&mut state, Moment::now());
        state.check().map_err(|reason| self.lost(reason))?;
        state.transfer = Transfer::Forbidden;
        Ok(fencing.first())
    }

    pub(super) fn unsupported(&self, what: &str) -> LockError {
        LockError::Unsupported {
            key: self.key.clone(),
            what: what.to_owned(),
        }
    }
}
