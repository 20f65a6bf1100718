//! Ends the record of finished work on time, although a new leader of etcd restarts each lease.
//!
//! With a new leader 10 hours into `keep_for(22 h)`, the lease lasts for 32 hours, and a nightly
//! job would miss its next run. With a new leader each month, the notes of a monthly job would
//! never expire. etcd has no clock that a client can read. So such an entry records its end by the
//! client's wall clock. After that time, it is *overdue*: reads omit it, and an attempt deletes it.
//!
//! The wall clock decides only if the leader has changed, and only for an entry without a holder.
//! A wrong clock can therefore shorten a period, but it cannot give a lock two holders.

use std::time::{Duration, SystemTime};

use lock_core::backend::{BackendError, RenewRequest};

use super::Store;
use super::leases::seconds;
use super::snapshot::Snapshot;
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Value};

/// The end to record for `renewal`, in Unix time.
pub(super) fn end_of(renewal: &RenewRequest<'_>) -> Option<u64> {
    let end = || seconds(unix_time().saturating_add(renewal.ttl)).unsigned_abs();
    renewal.is_final.then(end)
}

/// Removes the overdue entries from `entries`, which were read in `term`.
pub(super) fn omit_overdue(entries: &mut Entries, term: u64) {
    entries.all.retain(|entry| {
        let value = entry.value.as_ref();
        !value.is_some_and(|value| is_overdue(value, term))
    });
}

fn is_overdue(value: &Value, term: u64) -> bool {
    value.term < term && value.until.is_some_and(|end| end <= unix_time().as_secs())
}

#[allow(clippy::disallowed_methods, reason = "it decides no guard's deadline")]
fn unix_time() -> Duration {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.unwrap_or_default()
}

impl Store {
    /// Returns whether `snapshot` has an overdue entry, and is therefore out of date.
    pub(super) async fn delete_overdue(&self, snapshot: &Snapshot) -> Result<bool, BackendError> {
        let mut is_outdated = false;
        for (stored, value) in snapshot.entries.ours() {
            if is_overdue(value, snapshot.term) {
                let delete = [Keys::one(&stored.key).delete()];
                let is_unchanged = [stored.is_unchanged()];
                self.change(&snapshot.directory, is_unchanged, delete, Effect::None)
                    .await?;
                is_outdated = true;
            }
        }
        Ok(is_outdated)
    }
}
