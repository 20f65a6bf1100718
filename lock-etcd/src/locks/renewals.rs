//! Renewals. The usual one reads the entry and keeps its lease alive, and writes nothing.
//!
//! The ttl of a lease cannot change. So a renewal for another time moves the entry to a new lease.
//! That write can arrive late, when the new lease has almost ended. These rules make it harmless:
//!
//! 1. A move first marks the entry as *fixed*, and only then gets its lease.
//! 2. Each renewal of a fixed entry writes it, so that earlier moves fail their condition.
//! 3. A move that must not shorten the entry is for at least the ttl of the grant. So it outlasts
//!    a concurrent renewal that has read the entry before the mark.

use futures_util::future::join_all;
use lock_core::{BackendError, Moment, Ownership, Renew, RenewRequest};
use tokio::time::sleep;

use super::leases::seconds;
use super::{Outcome, Store, all};
use crate::client::messages::Txn;
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Value};
use crate::layout::Directory;

/// The renewals of one transaction. Each has two conditions, and etcd allows 128 by default.
const GROUP: usize = 32;

type Answer = Result<Ownership, BackendError>;

impl Store {
    pub(crate) async fn renew(&self, renewals: &[RenewRequest<'_>]) -> Vec<Answer> {
        let groups = renewals.chunks(GROUP).map(|group| async move {
            let answers = self.renew_group(group).await;
            answers.unwrap_or_else(|error| vec![Err(error); group.len()])
        });
        join_all(groups).await.concat()
    }

    async fn renew_group(&self, group: &[RenewRequest<'_>]) -> Result<Vec<Answer>, BackendError> {
        let found = self.read_group(group).await?;
        let lease_to_keep = |renewal: &RenewRequest<'_>| {
            let (stored, value) =
                entries_of(&found, &self.folder.directory(renewal.key))?.of(renewal.owner)?;
            (!value.is_fixed && new_ttl(renewal, value) == value.ttl).then_some(stored.lease)
        };
        let leases: Vec<_> = group.iter().map(lease_to_keep).collect();
        let ids: Vec<_> = leases.iter().flatten().copied().collect();
        let alive = self.leases.keep_alive(&ids, Effect::Changes).await?;
        let mut alive = alive.into_iter();
        let answers = group.iter().zip(leases).map(|(renewal, lease)| {
            let (is_kept, found) = (lease.and_then(|_| alive.next()), &found);
            async move {
                let directory = self.folder.directory(renewal.key);
                match (is_kept, entries_of(found, &directory)) {
                    (Some(true), _) => Ok(Ownership::Held),
                    (None, Some(entries)) => self.move_entry(&directory, entries, renewal).await,
                    // The lease has ended, and its key will be deleted if that has not happened.
                    _ => Ok(Ownership::Absent),
                }
            }
        });
        Ok(join_all(answers).await)
    }

    /// Reads each lock once. If all are held exclusively by their owners, the keys of waiters are
    /// left out.
    async fn read_group(
        &self,
        group: &[RenewRequest<'_>],
    ) -> Result<Vec<(Directory, Entries)>, BackendError> {
        let (mut transaction, mut directories) = (Txn::default(), Vec::new());
        for renewal in group {
            let directory = self.folder.directory(renewal.key);
            let key = Keys::one(&directory.slot(0));
            let beginning = Value::beginning_with_owner(1, renewal.owner.expose());
            let is_ours = key.have_values_beginning_with(&beginning);
            transaction.compare.extend(is_ours);
            if !directories.contains(&directory) {
                transaction.success.push(key.get());
                transaction.failure.push(all(&directory).get());
                directories.push(directory);
            }
        }
        let response = self.client.call(transaction, Effect::None).await?;
        let found = directories.into_iter().zip(response.responses);
        let found = found.map(|(directory, found)| {
            let entries = Entries::decode(&directory, found.into_keys());
            (directory, entries)
        });
        Ok(found.collect())
    }

    async fn move_entry(
        &self,
        directory: &Directory,
        first_read: &Entries,
        renewal: &RenewRequest<'_>,
    ) -> Answer {
        let (start, mut later_read) = (Moment::now(), None);
        loop {
            let entries = later_read.as_ref().unwrap_or(first_read);
            let Some((stored, value)) = entries.of(renewal.owner) else {
                return entries.for_stranger();
            };
            let (key, ttl) = (Keys::one(&stored.key), new_ttl(renewal, value));
            let put = |is_fixed, lease| {
                key.put(
                    Value {
                        is_fixed,
                        ..value.clone()
                    }
                    .encode(),
                    lease,
                )
            };
            let mark = put(true, stored.lease);
            let marked = match self
                .change(directory, [stored.is_unchanged()], mark, Effect::None)
                .await?
            {
                Outcome::Applied(response) => response.revision(),
                Outcome::Refused(now) => {
                    later_read = Some(now);
                    continue;
                }
            };
            if renewal.how == Renew::AtLeast && self.leases.remaining(stored.lease).await? >= ttl {
                return Ok(Ownership::Held);
            }
            let moved = put(ttl != value.ttl, self.leases.get(ttl).await?);
            let is_marked = [key.were_written_in(marked)];
            match self
                .change(directory, is_marked, moved, Effect::Changes)
                .await?
            {
                Outcome::Applied(_) => return Ok(Ownership::Held),
                Outcome::Refused(now) => later_read = Some(now),
            }
            // Two renewals of one entry would cancel each other's moves for ever.
            sleep(start.elapsed().mul_f64(fastrand::f64())).await;
        }
    }
}

fn entries_of<'a>(found: &'a [(Directory, Entries)], directory: &Directory) -> Option<&'a Entries> {
    let found = found.iter().find(|(other, _)| other == directory);
    found.map(|(_, entries)| entries)
}

/// The ttl of the lease that the entry needs, in seconds.
fn new_ttl(renewal: &RenewRequest<'_>, value: &Value) -> i64 {
    match renewal.how {
        Renew::AtLeast => seconds(renewal.ttl).max(value.ttl),
        Renew::Exactly => seconds(renewal.ttl),
    }
}
