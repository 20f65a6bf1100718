//! Reads a lock, and as little of its queue as the caller needs.
//!
//! Each waiter reads once a second, so reading the whole queue would make the traffic grow with the
//! square of the waiters. Part of the queue can be enough to prove that the lock has no room,
//! because more waiters can only reduce the room. If that part does not prove it, the client reads
//! all waiters before the caller.

use lock_core::backend::{BackendError, BackendErrorKind, LockKey};

use super::{Store, reads};
use crate::client::Keys;
use crate::entry::{Entries, Waiter};
use crate::layout::{Directory, Reach};
use crate::line::Line;

/// A lock at one revision.
pub(crate) struct Snapshot {
    /// Its `Reach` covers all waiters before the caller, for the reads that follow.
    pub(super) directory: Directory,
    pub(crate) entries: Entries,
    pub(super) term: u64,
    /// The revision of the lock's claim, or 0.
    pub(super) claim: i64,
}

impl Store {
    /// Reads what `caller` must know, beginning with `reach`. `waits` is as in [`Line::has_room`].
    pub(crate) async fn look(
        &self,
        lock: &LockKey,
        (caller, waits): (Waiter, bool),
        mut reach: Reach,
        claim: Option<&LockKey>,
    ) -> Result<Snapshot, BackendError> {
        // The reach grows with each round, so there are at most three.
        loop {
            let mut snapshot = self.snapshot(lock, Some(reach.clone()), claim).await?;
            let line = Line::new(&snapshot.entries, caller);
            let position = line.position();
            let is_enough = match &reach {
                _ if !snapshot.directory.has_queue() => true,
                Reach::All => true,
                Reach::Before(revision) => {
                    line.own.is_some_and(|it| it.create_revision <= *revision)
                }
                Reach::Last => snapshot.entries.waiters.is_empty() || !line.has_room(waits),
                Reach::Keys(keys) => {
                    position.as_ref().is_some_and(|it| it.keys == *keys) && !line.has_room(waits)
                }
            };
            reach = position
                .as_ref()
                .map_or(Reach::All, |it| Reach::Before(it.revision));
            if is_enough {
                self.waiters.set_position(caller.id, position);
                snapshot.directory = snapshot.directory.with_reach(reach);
                return Ok(snapshot);
            }
        }
    }

    /// Skips the queue and the claim if `reach` is `None`, or if the user only has permission for
    /// the lock's directory.
    pub(super) async fn snapshot(
        &self,
        lock: &LockKey,
        reach: Option<Reach>,
        claim: Option<&LockKey>,
    ) -> Result<Snapshot, BackendError> {
        if let Some(reach) = reach {
            let directory = self.folder.directory_and_queue(lock).with_reach(reach);
            let claim = claim.map(|it| self.folder.directory(it).slot(0));
            let mut reads = reads(&directory);
            reads.extend(claim.iter().map(|it| Keys::one(it).get()));
            match self.apply(reads).await {
                Ok(response) => {
                    let (term, mut keys) = (response.term(), response.into_keys());
                    let claim = keys.pop_if(|it| Some(&it.key) == claim.as_ref());
                    return Ok(Snapshot {
                        entries: Entries::decode(&directory, keys),
                        claim: claim.map_or(0, |it| it.create_revision),
                        directory,
                        term,
                    });
                }
                Err(error) if error.kind() == BackendErrorKind::Permanent => {}
                Err(error) => return Err(error),
            }
        }
        let directory = self.folder.directory(lock);
        let (entries, term) = self.read(&directory).await?;
        Ok(Snapshot {
            directory,
            entries,
            term,
            claim: 0,
        })
    }
}
