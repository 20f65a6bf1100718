//! Describes the holders of a lock. Reading the remaining time of a holder costs one request.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_core::Holder;
use lock_core::backend::force::{HolderDetails, LockDetails, WaiterDetails};
use lock_core::backend::{BackendError, Busy, LockKey};

use super::Store;
use super::kept::omit_overdue;
use crate::entry::{Entries, Entry};
use crate::layout::Reach;

/// The maximum number of concurrent requests of one call.
pub(super) const AT_ONCE: usize = 32;

/// The interval at which etcd checks for expired leases.
const LEAST_REMAINING: Duration = Duration::from_millis(500);

impl Store {
    pub(crate) async fn inspect(&self, lock: &LockKey) -> Result<Option<Holder>, BackendError> {
        let (mut entries, term) = self.read(&self.folder.directory(lock)).await?;
        omit_overdue(&mut entries, term);
        entries.check()?;
        self.longest(&entries).await
    }

    pub(super) async fn longest(&self, entries: &Entries) -> Result<Option<Holder>, BackendError> {
        Ok(longest(self.describe_all(&entries.holders()).await?))
    }

    /// The ages are unknown, because etcd does not record when a key was written.
    pub(crate) async fn details(&self, lock: &LockKey) -> Result<LockDetails, BackendError> {
        let snapshot = self.snapshot(lock, Some(Reach::All), None).await?;
        let mut entries = snapshot.entries;
        omit_overdue(&mut entries, snapshot.term);
        entries.check()?;
        let (waiters, mut seen) = (entries.waiters.iter(), HashSet::new());
        let waiters = waiters
            .filter(|(_, it)| seen.insert(it.id))
            .map(|(_, it)| WaiterDetails::new(None, Some(it.limit)))
            .collect();
        let entries = entries.holders();
        let holders = self.describe_all(&entries).await?.into_iter().zip(entries);
        let holders =
            holders.map(|(holder, it)| HolderDetails::new(holder, None, Some(it.limit())));
        Ok(LockDetails::new(holders.collect(), Some(waiters)))
    }

    /// Describes only the newest holder, because waiters call this often.
    pub(super) async fn busy(&self, entries: &Entries) -> Result<Busy, BackendError> {
        let holders = entries.holders();
        let Some(newest) = holders.last() else {
            return Ok(Busy::default());
        };
        let holder = self.describe(newest).await?;
        Ok(Busy::new(holder.with_others(others(holders.len()))))
    }

    pub(super) async fn describe_all(
        &self,
        entries: &[&Entry],
    ) -> Result<Vec<Holder>, BackendError> {
        let mut holders = Vec::new();
        for some in entries.chunks(AT_ONCE) {
            holders.extend(try_join_all(some.iter().map(|entry| self.describe(entry))).await?);
        }
        Ok(holders)
    }

    async fn describe(&self, entry: &Entry) -> Result<Holder, BackendError> {
        let seconds = self.leases.remaining(entry.stored.lease).await?;
        let remaining = Duration::from_secs(seconds.try_into().unwrap_or(0));
        Ok(entry
            .holder()
            .with_remaining(Some(remaining.max(LEAST_REMAINING))))
    }
}

fn others(holders: usize) -> u32 {
    u32::try_from(holders.saturating_sub(1)).unwrap_or(u32::MAX)
}

/// The holder whose entry lasts longest, with the number of the others.
pub(crate) fn longest(holders: Vec<Holder>) -> Option<Holder> {
    let others = others(holders.len());
    let longest = holders.into_iter().max_by_key(|holder| holder.remaining);
    longest.map(|holder| holder.with_others(others))
}
