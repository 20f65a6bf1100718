//! Joining the queue of a lock, staying in it, and leaving it.
//!
//! A first attempt writes nothing. The waiter joins the queue when it subscribes, or with its next
//! attempt.
//!
//! Clients that do not use the queue race with its first waiter. If such a client wins, the first
//! waiter writes a *barrier*, so that it gets the lock next. A barrier is a waiter's key in the
//! lock's own directory, where it also blocks those clients.
//!
//! If such a client keeps losing, it writes a *claim*: an entry under a helper key that asks others
//! to let it go first. A new waiter that finds a claim joins the queue only after the claim is
//! gone, so the queue drains.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use futures_util::future::join;
use lock_core::backend::{AcquireRequest, BackendError, Busy, Moment, Place};

use super::leases::seconds;
use super::{Store, dequeue, reads};
use crate::client::messages::KeyValue;
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Waiter};
use crate::layout::{Directory, Reach};
use crate::line::Line;

/// Each attempt keeps the waiter's lease alive.
const RECHECK: Duration = Duration::from_secs(1);

/// No wake-up is sent when a claim is released or expires.
const RECHECK_CLAIMED: Duration = Duration::from_millis(100);

/// The round trips between the grant of a waiter's lease and its first keep-alive, in addition to
/// the recheck delay: to join the queue, to watch, and to read again.
const ROUND_TRIPS_TO_STAY: u32 = 6;

/// The maximum [`AcquireRequest::max_silence`]. A dead waiter delays the next one for this long.
const LONGEST_SILENCE: Duration = Duration::from_secs(30);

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
    pub(super) fn new(request: &AcquireRequest<'_>) -> Self {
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
            claim: 0,
        }
    }

    /// Raises the ttl to allow for the measured round trip. The first request does not know the
    /// latency, so its `max_silence` may be too short.
    pub(super) fn allow_for(&mut self, round_trip: Duration) {
        let travel = round_trip.saturating_mul(ROUND_TRIPS_TO_STAY);
        let silence = travel.saturating_add(RECHECK).min(LONGEST_SILENCE);
        self.ttl = self.ttl.max(seconds(silence));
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

impl Store {
    /// Puts the waiter at the back, and deletes its `old` key. Returns the directory after that.
    pub(crate) async fn enqueue(
        &self,
        directory: &Directory,
        waiter: Waiter,
        ttl: i64,
        old: Option<&KeyValue>,
    ) -> Result<Entries, BackendError> {
        // If a former leader revokes this lease, the waiter only loses its place, so the term does
        // not matter.
        let old_lease = old.map(|it| it.lease);
        let lease = self
            .waiters
            .enter(directory, waiter.id, ttl, old_lease)
            .await?;
        let key = directory.waiter(lease, waiter.is_barrier);
        let mut operations = dequeue(directory, old);
        // A late copy may have given this lease another key, which would block the waiter.
        let stale = directory.waiter_keys(lease).filter(|it| *it != key);
        operations.extend(stale.map(|it| Keys::one(&it).delete()));
        operations.push(Keys::one(&key).put(waiter.encode(), Some(lease)));
        operations.extend(reads(directory));
        let responses = self.apply(operations).await?.responses.into_iter();
        let found = responses.filter_map(|it| it.found).flat_map(|it| it.kvs);
        let entries = Entries::decode(directory, found.collect());
        self.waiters
            .set_position(waiter.id, Line::new(&entries, waiter).position());
        Ok(entries)
    }

    /// The response for a waiter that stays outside the queue for now.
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

    /// The response for a waiter that joins the queue, or stays in it for another `max_silence`.
    /// Its attempt began at `start`.
    pub(super) async fn busy_inside(
        &self,
        directory: &Directory,
        entries: &Entries,
        ticket: Ticket,
        start: Moment,
        max_silence: Duration,
    ) -> Result<Busy, BackendError> {
        let line = Line::new(entries, ticket.waiter);
        let stay = async {
            if let Some(own) = line.own.filter(|_| !line.must_go_back())
                && self
                    .waiters
                    .stay(ticket.waiter.id, own.lease, start, max_silence)
                    .await?
            {
                if let Some(waiter) = line.next_write(ticket.waiter) {
                    let key = Keys::one(&directory.waiter(own.lease, waiter.is_barrier));
                    let put = key.put(waiter.encode(), Some(own.lease));
                    self.change(directory, [own.is_unchanged()], [put], Effect::None)
                        .await?;
                }
                return Ok(());
            }
            let directory = directory.clone().with_reach(Reach::Last);
            self.enqueue(&directory, ticket.waiter, seconds(max_silence), line.own)
                .await
                .map(drop)
        };
        // Report the lock as busy even if a full database rejects the waiter's key.
        join(self.busy_outside(entries, ticket), stay).await.0
    }

    pub(crate) async fn leave(
        &self,
        directory: &Directory,
        waiter: Waiter,
    ) -> Result<(), BackendError> {
        let position = self.waiters.position(waiter.id);
        let reach = position.map_or(Reach::All, |it| Reach::Keys(it.keys));
        let directory = &directory.clone().with_reach(reach);
        let (entries, _) = self.read(directory).await?;
        for (stored, _) in entries.waiters.iter().filter(|(_, it)| it.id == waiter.id) {
            let deletion = dequeue(directory, Some(stored));
            self.change(directory, [stored.is_unchanged()], deletion, Effect::None)
                .await?;
        }
        // Do this last. Otherwise the next waiter for this lock could get the same lease, and so
        // the same key.
        self.waiters.remove(waiter.id);
        Ok(())
    }
}
