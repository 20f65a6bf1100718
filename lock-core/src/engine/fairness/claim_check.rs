//! Decides when a process that repeatedly acquires a lock must check whether a waiter of another
//! process has a *claim*: an entry that asks other processes to let that waiter acquire the lock
//! next. `engine/acquire/claim.rs` explains claims.
//!
//! A check costs a request. So the timer of a lock runs only while this process holds the lock or
//! waits for it, and a lock that is mostly free is rarely checked.

use std::collections::VecDeque;
use std::time::Duration;

use crate::runtime::clock::{Deadline, Moment};
use crate::types::key::LockKey;

/// The minimum and maximum interval between checks for whether a waiter of another process has
/// asked to acquire the lock next.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// The time between two checks, in round trips. A process with high latency therefore checks less
/// often.
const ROUND_TRIPS: u32 = 32;

/// A process checks for a claim only after it has released the lock this many times. Before that,
/// it cannot have overtaken a waiter of another process, so there is no claim against it.
const MIN_RELEASES: u8 = 2;

/// The timer of a lock is reset if this process has neither held nor waited for the lock for this
/// long.
const MAX_GAP: Duration = Duration::from_secs(1);

/// The number of stopped timers that one shard keeps.
const MAX_STOPPED: usize = 8;

/// The timer for the next check of one lock.
#[derive(Clone, Copy)]
pub(crate) struct ClaimTimer {
    due: Deadline,
    /// How many times this process has released the lock at the store since the timer started.
    releases: u8,
}

impl ClaimTimer {
    pub(crate) fn is_due(&self, now: Moment) -> bool {
        self.releases >= MIN_RELEASES && self.due.left(&now).is_zero()
    }

    pub(crate) fn count_release(&mut self) {
        self.releases = self.releases.saturating_add(1);
    }

    /// Schedules the next check, after a check that took `round_trip`.
    pub(crate) fn reset(&mut self, now: Moment, round_trip: Duration) {
        let interval = round_trip.saturating_mul(ROUND_TRIPS);
        self.due = now.after(interval.clamp(INTERVALS.0, INTERVALS.1));
    }
}

/// The claim timers of the most recently removed wait queues, oldest first.
///
/// If a single task acquires a lock in a loop, each release removes the wait queue. The next
/// acquisition must resume the timer, or the process would never check for claims.
#[derive(Default)]
pub(crate) struct StoppedTimers(VecDeque<StoppedTimer>);

struct StoppedTimer {
    /// The hash of the key. Two keys with the same hash only cause an early check.
    key: u32,
    at: Moment,
    timer: ClaimTimer,
}

impl StoppedTimers {
    pub(crate) fn stop(&mut self, key: &LockKey, timer: ClaimTimer, at: Moment) {
        if self.0.len() >= MAX_STOPPED {
            self.0.pop_front();
        }
        let key = key.short_hash();
        self.0.push_back(StoppedTimer { key, at, timer });
    }

    /// Resumes the timer of `key` with the time that it had left, or starts a new timer.
    pub(crate) fn start(&mut self, key: &LockKey, now: Moment) -> ClaimTimer {
        let hash = key.short_hash();
        let index = self.0.iter().rposition(|stopped| stopped.key == hash);
        let (left, releases) = match index.and_then(|index| self.0.remove(index)) {
            Some(StoppedTimer { at, timer, .. }) if at.until(&now) < MAX_GAP => {
                (timer.due.left(&at), timer.releases)
            }
            _ => (INTERVALS.0, 0),
        };
        let due = now.after(left);
        ClaimTimer { due, releases }
    }
}
