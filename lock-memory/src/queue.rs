//! The waiters of one key: their subscriptions to wake-ups, and the queue.
//!
//! A waiter enters the queue with its first attempt after it has subscribed for its place. It stays
//! until it is granted the lock, leaves, or ends its subscription.
//!
//! All waiters at the front of the queue for which the lock has room are woken together, and that
//! room is reserved for them.
//!
//! The store has no timers. So the next request for the key skips a waiter that has made no attempt
//! for too long. The skipped waiter returns to its place with its next attempt.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use std::time::Duration;

use lock_core::backend::force::WaiterDetails;
use lock_core::backend::{AcquireRequest, Deadline, Moment, Place};

use crate::entry::Room;
use crate::signal::Signal;

/// How often a waiter in the queue retries.
pub(crate) const RECHECK: Duration = Duration::from_secs(1);

/// The shard has this value exactly as long as there are subscriptions to the key.
#[derive(Default)]
pub(crate) struct Waiters {
    /// By place. `None` stands for all subscribers without a place.
    subscribers: BTreeMap<Option<u64>, Subscribers>,
    /// By place. Places are numbered in the order of the first attempts.
    queue: BTreeMap<u64, QueuedWaiter>,
}

#[derive(Default)]
struct Subscribers {
    changes: Signal,
    count: usize,
}

struct QueuedWaiter {
    /// The maximum number of concurrent holders that the waiter allows, including itself.
    at_most: u32,
    /// Whether it was woken since its last attempt.
    is_woken: bool,
    /// When the waiter counts as dead, unless it makes another attempt.
    skipped_from: Deadline,
}

/// The number of a place. `None` for a text that this store did not write.
pub(crate) fn number(place: &Place) -> Option<u64> {
    place.as_str().parse().ok()
}

impl Waiters {
    pub(crate) fn subscribe(&mut self, place: Option<u64>) -> Signal {
        let subscribers = self.subscribers.entry(place).or_default();
        subscribers.count = subscribers.count.saturating_add(1);
        subscribers.changes.clone()
    }

    /// Removes a subscription, and with the last one for `place` also the waiter.
    pub(crate) fn unsubscribe(&mut self, place: Option<u64>) {
        let Slot::Occupied(mut subscribers) = self.subscribers.entry(place) else {
            return;
        };
        let count = &mut subscribers.get_mut().count;
        *count = count.saturating_sub(1);
        if *count == 0 {
            subscribers.remove();
            self.leave(place);
        }
    }

    pub(crate) fn has_subscribers(&self) -> bool {
        !self.subscribers.is_empty()
    }

    /// Records an attempt of a waiter, which stays in the queue.
    pub(crate) fn enter(&mut self, request: &AcquireRequest<'_>, now: &Moment) {
        let place = request.place.and_then(number);
        if let Some(number) = place
            && self.subscribers.contains_key(&place)
        {
            let waiter = QueuedWaiter {
                at_most: request.at_most,
                is_woken: false,
                skipped_from: now.after(request.max_silence),
            };
            self.queue.insert(number, waiter);
        }
    }

    /// Removes the waiter at `place` from the queue.
    pub(crate) fn leave(&mut self, place: Option<u64>) {
        if let Some(number) = place {
            self.queue.remove(&number);
        }
    }

    /// Whether `room` is enough for the caller and for all live waiters before it. A caller without
    /// a place comes last.
    pub(crate) fn admits(
        &self,
        request: &AcquireRequest<'_>,
        mut room: Room,
        now: &Moment,
    ) -> bool {
        let place = request.place.and_then(number).unwrap_or(u64::MAX);
        let ahead = self.queue.range(..place).map(|(_, waiter)| waiter);
        let limits = ahead
            .filter(|waiter| waiter.is_alive(now))
            .map(|waiter| waiter.at_most);
        limits.chain([request.at_most]).all(|at_most| {
            let fits = room.fits(at_most);
            room.add(at_most);
            fits
        })
    }

    /// The wake-ups for the waiters at the front of the queue that fit into `room`, and were not
    /// woken yet. Removes the dead waiters among them.
    pub(crate) fn wake_leading(&mut self, mut room: Room, now: &Moment) -> Vec<Signal> {
        let (mut woken, mut dead) = (Vec::new(), Vec::new());
        for (place, waiter) in &mut self.queue {
            if !waiter.is_alive(now) {
                dead.push(*place);
                continue;
            }
            if !room.fits(waiter.at_most) {
                break;
            }
            room.add(waiter.at_most);
            if !std::mem::replace(&mut waiter.is_woken, true) {
                woken.push(*place);
            }
        }
        for place in dead {
            self.queue.remove(&place);
        }
        let woken = woken.into_iter();
        woken
            .filter_map(|place| self.changes(Some(place)))
            .collect()
    }

    /// The live waiters in the queue, in their order.
    pub(crate) fn details(&self, now: &Moment) -> Vec<WaiterDetails> {
        let alive = self.queue.values().filter(|waiter| waiter.is_alive(now));
        let details = alive.map(|waiter| WaiterDetails::new(None, Some(waiter.at_most)));
        details.collect()
    }

    /// The wake-up for the subscribers of `place`.
    pub(crate) fn changes(&self, place: Option<u64>) -> Option<Signal> {
        let subscribers = self.subscribers.get(&place)?;
        Some(subscribers.changes.clone())
    }
}

impl QueuedWaiter {
    fn is_alive(&self, now: &Moment) -> bool {
        !self.skipped_from.left(now).is_zero()
    }
}
