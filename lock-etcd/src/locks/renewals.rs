//! Renewals. A normal renewal reads the entry and keeps its etcd lease alive, and writes nothing.
//!
//! The entry moves to a new lease if it needs another ttl, because a lease's ttl cannot change. It
//! also moves if etcd has a new leader: see [`leases`](super::leases).
//!
//! The request that moves an entry can arrive late, when the new lease has almost expired. These
//! rules make it harmless:
//!
//! 1. A move first marks the entry as *fixed*, which means that no renewal may keep its lease
//!    alive. Only then does the move request the new lease.
//! 2. Each renewal of a fixed entry rewrites the entry, so that the transaction of an earlier move
//!    fails its condition.
//! 3. A move that must not shorten the entry uses at least the ttl of the grant. So the entry lasts
//!    long enough for a concurrent renewal that has read the entry before the mark.
//!
//! An entry that moves only because its lease is from an earlier Raft term is not marked as fixed,
//! because each renewal rewrites such an entry anyway.

use futures_util::future::join_all;
use lock_core::backend::{BackendError, Moment, Ownership, Renew, RenewRequest};
use tokio::time::sleep;

use super::leases::seconds;
use super::{Outcome, Store, all, kept};
use crate::client::messages::{KeyValue, Txn};
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Value};
use crate::layout::Directory;

/// The number of renewals in one transaction. Each has two conditions, and etcd allows 128 by
/// default.
const GROUP: usize = 32;

type Answer = Result<Ownership, BackendError>;

/// The locks of a group of renewals, as they were read in one term.
struct Snapshot {
    locks: Vec<(Directory, Entries)>,
    term: u64,
}

impl Store {
    pub(crate) async fn renew(&self, renewals: &[RenewRequest<'_>]) -> Vec<Answer> {
        let groups = renewals.chunks(GROUP).map(|group| async move {
            let answers = self.renew_group(group).await;
            answers.unwrap_or_else(|error| vec![Err(error); group.len()])
        });
        join_all(groups).await.concat()
    }

    async fn renew_group(&self, group: &[RenewRequest<'_>]) -> Result<Vec<Answer>, BackendError> {
        let Snapshot { locks, term } = self.read_group(group).await?;
        let mut planned = Vec::new();
        for renewal in group {
            let directory = self.folder.directory(renewal.key);
            let lock = locks.iter().find(|(other, _)| *other == directory);
            let lock = lock
                .ok_or_else(|| BackendError::transient("a lock is missing from etcd's response"))?;
            let to_keep = lock.1.of(renewal.owner).filter(|(_, value)| {
                !value.is_fixed && value.term == term && new_ttl(renewal, value) == value.ttl
            });
            planned.push((renewal, lock, to_keep));
        }
        let to_keep: Vec<_> = planned.iter().filter_map(|(.., stored)| *stored).collect();
        let (kept, term) = self.keep_alive(&to_keep, term).await?;
        let mut kept = kept.into_iter();
        let answers = planned
            .into_iter()
            .map(|(renewal, (directory, entries), to_keep)| {
                let is_alive = to_keep.and_then(|_| kept.next());
                async move {
                    match is_alive {
                        Some(Ok(true)) => Ok(Ownership::Held),
                        // The key is deleted with its lease.
                        Some(Ok(false)) => Ok(Ownership::Absent),
                        Some(Err(error)) => Err(error),
                        None => self.move_to_term(directory, entries, renewal, term).await,
                    }
                }
            });
        Ok(join_all(answers).await)
    }

    /// Reads each lock once. If all are held exclusively by their owners, the keys of waiters are
    /// left out.
    async fn read_group(&self, group: &[RenewRequest<'_>]) -> Result<Snapshot, BackendError> {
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
        let term = response.term();
        let locks = directories.into_iter().zip(response.responses);
        let locks = locks.map(|(directory, found)| {
            let entries = Entries::decode(&directory, found.into_keys());
            (directory, entries)
        });
        let locks = locks.collect();
        Ok(Snapshot { locks, term })
    }

    /// Keeps the lease of each entry alive. Returns whether each still exists, and the current
    /// term. If `term` is over, the list is empty, so that all entries move to new leases.
    async fn keep_alive(
        &self,
        entries: &[(&KeyValue, &Value)],
        term: u64,
    ) -> Result<(Vec<Result<bool, BackendError>>, u64), BackendError> {
        let Some((any, _)) = entries.first() else {
            return Ok((Vec::new(), term));
        };
        let calls = entries.iter().map(|(stored, value)| {
            self.leases
                .keep_alive(stored.lease, value.ttl, Effect::Changes)
        });
        let alive = join_all(calls).await;
        let now = self.term(any, Effect::Changes).await?;
        Ok((if now == term { alive } else { Vec::new() }, now))
    }

    /// The current term, from a read that a majority confirms. It reads the key of `any`, for which
    /// the user has permission.
    async fn term(&self, any: &KeyValue, effect: Effect) -> Result<u64, BackendError> {
        let read = self.client.call(Keys::one(&any.key).range(), effect);
        Ok(read.await?.term())
    }

    /// All locks of a process move after a leader change. So this move takes only two requests, and
    /// does not wait in `MoveLimiter`.
    async fn move_to_term(
        &self,
        directory: &Directory,
        entries: &Entries,
        renewal: &RenewRequest<'_>,
        term: u64,
    ) -> Answer {
        let outdated = entries.of(renewal.owner).filter(|(_, value)| {
            !value.is_fixed && value.term < term && new_ttl(renewal, value) == value.ttl
        });
        let Some((stored, value)) = outdated else {
            return self.move_entry(directory, entries, renewal).await;
        };
        let lease = self.leases.grant(value.ttl).await?;
        let value = Value {
            term,
            ..value.clone()
        };
        let put = Keys::one(&stored.key).put(value.encode(), Some(lease));
        let change = self.change(directory, [stored.is_unchanged()], [put], Effect::Changes);
        match change.await? {
            Outcome::Applied(_) => Ok(Ownership::Held),
            Outcome::Refused(now) => self.move_entry(directory, &now, renewal).await,
        }
    }

    async fn move_entry(
        &self,
        directory: &Directory,
        first_read: &Entries,
        renewal: &RenewRequest<'_>,
    ) -> Answer {
        let _permit = self.moves.wait_for(renewal.key, renewal.owner).await;
        let mut later_read = None;
        loop {
            let start = Moment::now();
            let entries = later_read.as_ref().unwrap_or(first_read);
            let Some((stored, value)) = entries.of(renewal.owner) else {
                return entries.for_stranger();
            };
            later_read = self
                .try_move(directory, stored, value.clone(), renewal)
                .await?;
            if later_read.is_none() {
                return Ok(Ownership::Held);
            }
            // Back off randomly, or two backends that renew one entry would cancel each other's
            // moves forever.
            sleep(start.elapsed().mul_f64(fastrand::f64())).await;
        }
    }

    /// Returns the lock's current entries if a concurrent write made the move fail.
    async fn try_move(
        &self,
        directory: &Directory,
        stored: &KeyValue,
        mut value: Value,
        renewal: &RenewRequest<'_>,
    ) -> Result<Option<Entries>, BackendError> {
        let (key, mut ttl) = (Keys::one(&stored.key), new_ttl(renewal, &value));
        value.is_fixed = true;
        value.until = kept::end_of(renewal);
        let mark = key.put(value.encode(), None);
        let mark = self.change(directory, [stored.is_unchanged()], [mark], Effect::None);
        let marked = match mark.await? {
            Outcome::Applied(response) => response,
            Outcome::Refused(now) => return Ok(Some(now)),
        };
        if renewal.how == Renew::AtLeast {
            let remaining = self.leases.remaining(stored.lease).await?;
            if remaining >= ttl && self.term(stored, Effect::None).await? == value.term {
                return Ok(None);
            }
            ttl = ttl.max(remaining.saturating_add(1));
        }
        (value.term, value.is_fixed) = (marked.term(), ttl != value.ttl);
        let put = key.put(value.encode(), Some(self.leases.grant(ttl).await?));
        let is_marked = [key.were_written_in(marked.revision())];
        match self
            .change(directory, is_marked, [put], Effect::Changes)
            .await?
        {
            Outcome::Applied(_) => Ok(None),
            Outcome::Refused(now) => Ok(Some(now)),
        }
    }
}

/// The ttl of the lease that the entry needs, in seconds.
fn new_ttl(renewal: &RenewRequest<'_>, value: &Value) -> i64 {
    match renewal.how {
        Renew::AtLeast => seconds(renewal.ttl).max(value.ttl),
        Renew::Exactly => seconds(renewal.ttl),
    }
}
