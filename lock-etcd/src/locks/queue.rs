//! Entering the queue of a lock, staying in it, and leaving it.
//!
//! A first attempt writes nothing. The waiter enters when it subscribes, or with its next attempt.
//!
//! Clients without the queue race with its first waiter. If one of them wins, that waiter raises a
//! barrier, and gets the next turn. If they keep losing, they *claim* a turn under a helper key. A
//! waiter that finds a claim enters only after its end, so the queue drains.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use futures_util::future::join;
use lock_core::{AcquireRequest, BackendError, BackendErrorKind, Busy, LockKey, Place};

use super::leases::seconds;
use super::{Store, dequeue, reads};
use crate::client::messages::KeyValue;
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Waiter};
use crate::layout::Directory;
use crate::line::Line;

/// Each attempt keeps the waiter's lease alive.
const RECHECK: Duration = Duration::from_secs(1);

/// No wake-up tells of the end of a claim.
const RECHECK_CLAIMED: Duration = Duration::from_millis(100);

/// The content of a [`Place`].
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    pub(crate) waiter: Waiter,
    /// The ttl of the waiter's first lease, in seconds.
    pub(crate) ttl: i64,
    /// The revision of the claim that the first attempt has found, or 0.
    pub(crate) claim: i64,
}

impl Ticket {
    pub(super) fn new(request: &AcquireRequest<'_>, claim: i64) -> Self {
        // Unlike a seeded generator, the owner differs between forked processes.
        let id = RandomState::new().hash_one(request.owner);
        let waiter = Waiter {
            id,
            limit: request.at_most.max(1),
            is_barrier: false,
        };
        Self {
            waiter,
            ttl: seconds(request.max_silence),
            claim,
        }
    }

    pub(crate) fn parse(place: &Place) -> Option<Self> {
        let mut parts = place.as_str().split('.');
        Some(Self {
            waiter: Waiter {
                id: parts.next()?.parse().ok()?,
                limit: parts.next()?.parse().ok()?,
                is_barrier: false,
            },
            ttl: parts.next()?.parse().ok()?,
            claim: parts.next()?.parse().ok()?,
        })
    }

    fn to_place(self) -> Place {
        let Self { waiter, ttl, claim } = self;
        Place::new(format!("{}.{}.{ttl}.{claim}", waiter.id, waiter.limit))
    }
}

/// A lock at one revision.
pub(super) struct Snapshot {
    pub(super) directory: Directory,
    pub(super) entries: Entries,
    pub(super) term: u64,
    /// The revision of the lock's claim, or 0.
    pub(super) claim: i64,
}

impl Store {
    /// A user that has a permission for the lock's directory alone reads no queue and no claim.
    pub(super) async fn snapshot(
        &self,
        lock: &LockKey,
        has_queue: bool,
        claim: Option<LockKey>,
    ) -> Result<Snapshot, BackendError> {
        if has_queue {
            let directory = self.folder.directory_and_queue(lock);
            let claim = claim.map(|it| self.folder.directory(&it).slot(0));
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

    /// Puts the waiter at the back, and deletes its `old` key. Returns the directory after that.
    pub(crate) async fn enqueue(
        &self,
        directory: &Directory,
        waiter: Waiter,
        ttl: i64,
        old: Option<&KeyValue>,
    ) -> Result<Entries, BackendError> {
        // A lease that a former leader revokes only costs a place, so the term does not matter.
        let (lease, _) = self.waiter_leases.reuse_or_grant(ttl, 0).await?;
        let key = directory.waiter(lease, waiter.is_barrier);
        let mut operations = dequeue(directory, old);
        // A late copy may have given this lease another key, which would block the waiter.
        let stale = directory.waiter_keys(lease).filter(|it| *it != key);
        operations.extend(stale.map(|it| Keys::one(&it).delete()));
        operations.push(Keys::one(&key).put(waiter.encode(), Some(lease)));
        operations.extend(reads(directory));
        let responses = self.apply(operations).await?.responses.into_iter();
        let found = responses.filter_map(|it| it.found).flat_map(|it| it.kvs);
        Ok(Entries::decode(directory, found.collect()))
    }

    /// The answer to a waiter that stays outside the queue for now.
    pub(super) async fn busy_outside(
        &self,
        entries: &Entries,
        ticket: Ticket,
    ) -> Result<Busy, BackendError> {
        let is_claimed = ticket.claim != 0 && entries.all.is_empty();
        let busy = self.busy(entries).await?.with_place(ticket.to_place());
        // A subscription reads the lock, and wakes the waiter if there is room.
        Ok(busy
            .with_recheck(if is_claimed { RECHECK_CLAIMED } else { RECHECK })
            .with_listening(true))
    }

    /// The answer to a waiter, which enters the queue or stays in it for `ttl` seconds.
    pub(super) async fn busy_inside(
        &self,
        directory: &Directory,
        entries: &Entries,
        ticket: Ticket,
        ttl: i64,
    ) -> Result<Busy, BackendError> {
        let line = Line::new(entries, ticket.waiter);
        let stay = async {
            if let Some(own) = line.own.filter(|_| !line.must_go_back())
                && self.client.keep_alive(own.lease, Effect::None).await?.ttl > 0
            {
                if let Some(waiter) = line.next_write(ticket.waiter) {
                    let key = Keys::one(&directory.waiter(own.lease, waiter.is_barrier));
                    let put = key.put(waiter.encode(), Some(own.lease));
                    self.change(directory, [own.is_unchanged()], [put], Effect::None)
                        .await?;
                }
                return Ok(());
            }
            self.enqueue(directory, ticket.waiter, ttl, line.own)
                .await
                .map(drop)
        };
        // The lock is busy, also if a full database refuses the waiter's key.
        join(self.busy_outside(entries, ticket), stay).await.0
    }

    pub(crate) async fn leave(
        &self,
        directory: &Directory,
        waiter: Waiter,
    ) -> Result<(), BackendError> {
        let (entries, _) = self.read(directory).await?;
        for (stored, _) in entries.waiters.iter().filter(|(_, it)| it.id == waiter.id) {
            let deletion = dequeue(directory, Some(stored));
            self.change(directory, [stored.is_unchanged()], deletion, Effect::None)
                .await?;
        }
        Ok(())
    }
}
