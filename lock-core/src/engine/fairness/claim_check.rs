//! Decides when a process that repeatedly acquires a lock must check whether a waiter of another
//! process has a *claim*: an entry that asks other processes to let that waiter acquire the lock
//! next. `engine/acquire/claim.rs` explains claims.
//!
//! Each check for a claim costs a request. So each lock has a timer for its next check, which runs
//! only while this process holds the lock or waits for it. A lock that is mostly free is therefore
//! rarely checked.

use std::collections::VecDeque;
use std::time::Duration;

use crate::runtime::clock::{Deadline, Moment};
use crate::types::key::LockKey;

/// The minimum and maximum interval between checks for whether a waiter of another process has
/// asked to acquire the lock next.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// The number of round-trip times between two checks for whether a waiter of another process has
/// asked to acquire the lock next. A process with high latency therefore checks less often.
const ROUND_TRIPS: u32 = 32;

/// How many times this process must release a lock before it starts to check for *claims*: requests
/// of other processes to get the lock next. Claims prevent starvation, and a process that has held
/// the lock only once cannot be starving a waiter.
const MIN_RELEASES: u8 = 2;

/// The time after which a paused timer restarts instead of resuming. Each lock has a timer that
/// tells this process when to check whether other processes are waiting. That timer is paused while
/// this process neither holds nor waits for the lock.
const MAX_GAP: Duration = Duration::from_secs(1);

/// The maximum number of paused timers that each shard (a group of wait queues) keeps. A lock's
/// timer says when to check for waiters of other processes. It pauses when the lock's wait queue is
/// removed, and the lock's next wait queue can resume it.
const MAX_STOPPED: usize = 8;

/// A timer for the next check for *claims*. A claim is a request by a waiter of another process to
/// acquire the lock next. Each lock has its own timer.
#[derive(Clone, Copy)]
pub(crate) struct ClaimTimer {
    due: Deadline,
    /// How many times this process has released the lock at the store since this `ClaimTimer` was
    /// created.
    releases: u8,
}

impl ClaimTimer {
    pub(crate) fn is_due(&self, now: Moment) -> bool {
        self.releases >= MIN_RELEASES && self.due.left(&now).is_zero()
    }

    pub(crate) fn count_release(&mut self) {
        self.releases = self.releases.saturating_add(1);
    }

    /// Schedules the next check of whether a waiter of another process has asked to get the lock
    /// next. `round_trip` is how long the last check took. The interval is a multiple of
    /// `round_trip`, within fixed bounds.
    pub(crate) fn reset(&mut self, now: Moment, round_trip: Duration) {
        let interval = round_trip.saturating_mul(ROUND_TRIPS);
        self.due = now.after(interval.clamp(INTERVALS.0, INTERVALS.1));
    }
}

/// Timers that are saved when a lock's wait queue is removed, so that its next wait queue can
/// resume them. Each timer says when to check whether a waiter of another process has asked to
/// acquire the lock next. Only the most recent timers are kept, oldest first.
///
/// The timers are kept because a single task that acquires a lock in a loop removes the wait queue
/// with each release. If each acquisition started a new timer, the timer would never expire, and
/// the process would never check for waiters of other processes.
#[derive(Default)]
pub(crate) struct StoppedTimers(VecDeque<StoppedTimer>);

struct StoppedTimer {
    /// The hash of the key of the lock that this timer belongs to. If two keys have the same hash,
    /// one lock may resume the other's timer. That is harmless: the process only checks for waiters
    /// of other processes at a different time.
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

    /// Starts a timer for the lock `key`, or resumes the lock's previous timer if it was stopped
    /// recently. When the timer fires, this process should check whether a waiter of another
    /// process has asked to acquire the lock next.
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
