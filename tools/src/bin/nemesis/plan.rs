//! The actions of each task, drawn from the seed. They do not depend on what happens during the
//! run.

use std::time::Duration;

use fastrand::Rng;
use fencelock::RenewalPolicy;
use lock_core::backend::UNLIMITED;

/// Held often, for short times.
const HOT: &str = "hot";

/// The keys of all locks.
pub(crate) const KEYS: [&str; 4] = [HOT, "a", "b", "c"];

/// The longest time that an entry lasts without renewal: the longest ttl and the longest extension.
pub(crate) const LONGEST_ENTRY: Duration = Duration::from_millis(1500);

/// The next action of a task.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) key: &'static str,
    /// How many may hold the lock together: 1 for a writer, [`UNLIMITED`] for a reader, and
    /// otherwise the permits of a semaphore.
    pub(super) at_most: u32,
    pub(super) ttl: Duration,
    pub(super) renewal: RenewalPolicy,
    pub(super) way: Way,
    pub(super) steps: u32,
    pub(super) pace: Duration,
    /// The step at which the remaining time is changed, and how.
    pub(super) change: Option<(u32, Change)>,
    /// Does not check the guard while it works. So a task that was paused writes late.
    pub(super) careless: bool,
    pub(super) ending: Ending,
    /// Writes once more after the loss of the lock was signalled.
    pub(super) late: bool,
    pub(super) rest: Duration,
}

#[derive(Debug)]
pub(super) enum Way {
    Try,
    Wait(Duration),
    /// Waits, but drops the future after this time.
    Drop(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Extend(Duration),
    Shorten(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Ending {
    Release,
    Drop,
    LeaveToExpire,
    HandOver,
    /// Uses `with`.
    With,
}

impl Plan {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        // Tasks wait long for the other keys, so few of them would otherwise use this one.
        let hot = rng.u32(..10) < 7;
        let key = if hot {
            HOT
        } else {
            rng.choice(KEYS).unwrap_or(HOT)
        };
        let ttl = Duration::from_millis(rng.choice([400, 700, 1000]).unwrap_or_default());
        let hot = key == HOT;
        let renewal = match rng.u32(..10) {
            0..2 => RenewalPolicy::never(),
            2 => RenewalPolicy::default().hold_at_most(milliseconds(rng, 50, 1500)),
            3 => RenewalPolicy::per_ttl(10),
            _ => RenewalPolicy::default(),
        };
        let (steps, pace) = match rng.u32(..100) {
            _ if hot => (rng.u32(0..3), milliseconds(rng, 1, 1)),
            // Often up to the deadline, where an overlap is most likely.
            0..50 if renewal == RenewalPolicy::never() => {
                (rng.u32(60..80), milliseconds(rng, 20, 20))
            }
            0..85 => (rng.u32(0..6), milliseconds(rng, 1, 4)),
            85..97 => (rng.u32(10..40), milliseconds(rng, 12, 12)),
            // Longer than any ttl.
            _ => (rng.u32(50..80), milliseconds(rng, 20, 20)),
        };
        let change = (steps > 0 && rng.u32(..5) == 0).then(|| {
            let time = milliseconds(rng, 50, 500);
            let change = if rng.bool() {
                Change::Extend(time)
            } else {
                Change::Shorten(time)
            };
            (rng.u32(..steps), change)
        });
        Self {
            key,
            at_most: rng
                .choice([1, 1, 1, 1, 2, 3, UNLIMITED, UNLIMITED])
                .unwrap_or(1),
            ttl,
            renewal,
            way: match rng.u32(..10) {
                0..3 => Way::Try,
                3 => Way::Drop(milliseconds(rng, 1, 60)),
                _ => Way::Wait(milliseconds(rng, 50, 2000)),
            },
            steps,
            pace,
            change,
            careless: rng.u32(..3) == 0,
            ending: match rng.u32(..100) {
                0 if !hot => Ending::LeaveToExpire,
                0..50 => Ending::Release,
                50..65 => Ending::Drop,
                65..75 => Ending::HandOver,
                _ => Ending::With,
            },
            late: rng.bool(),
            rest: milliseconds(rng, 0, 15),
        }
    }
}

fn milliseconds(rng: &mut Rng, least: u64, most: u64) -> Duration {
    Duration::from_millis(rng.u64(least..=most))
}
