//! `Schedule` is the timer queue for the leases of one backend on one runtime of the application.
//! A single task, the *timer task*, handles each item of the queue when the item becomes due.
//!
//! If the backend works on any runtime, the timer task runs on the library's own renewal thread
//! ([`threads`](crate::runtime::threads)), so that renewals continue while the application blocks
//! its threads. On that thread, the task keeps running even after the application's runtime has
//! shut down.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::engine::client::{InFlightCall, StoreClient};
use crate::engine::release::limiter::ReleaseLimiter;
use crate::runtime::clock::{self, Moment, Reading};
use crate::runtime::mutex::lock;
use crate::runtime::spawner::Spawner;
use crate::runtime::threads::ThreadUser;
use crate::types::owner::OwnerSource;

mod backlog;
mod runtime_end;
mod task;

use backlog::Backlog;

/// The maximum number of renewals in one backend call. It does not apply to a backend that declares
/// `Capabilities::merged_renewals`.
pub(crate) const MAX_BATCH: usize = 200;

/// A timer may fire up to this much early, so that its item is handled in one batch with an item
/// that is due. This saves CPU time, because waking the timer task once costs as much as renewing
/// dozens of locks.
const MAX_SLACK: Duration = Duration::from_millis(35);

/// The timer task also handles items that are almost due, but only until its batch has this many
/// items. This limits how many requests the store receives at the same time.
const MAX_BURST: usize = 4 * MAX_BATCH;

/// While items are being inserted into the timer queue, its task wakes up at least this often. The
/// task exits only if the queue is empty and nothing was inserted for a whole interval. So a caller
/// that acquires and releases locks in a loop does not have to spawn or wake the task each time.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// An item that a timer queue ([`Schedule`]) handles when it becomes due. The items are leases.
pub(crate) trait Scheduled: Send + Sync + Sized + 'static {
    /// The type of the requests that wait in the [`Backlog`] while a backend call is in flight.
    type Queued: Send;

    /// Returns this item's store client. The timer task registers an in-flight operation with the
    /// client while it handles the item. A shutdown therefore waits until the item has been
    /// handled.
    fn store(&self) -> &Arc<StoreClient>;

    /// Handles the items that are due. Called by the timer task.
    fn handle_due(due: DueBatch<Self>);

    /// Tells this lease that the application's runtime may be shutting down. A released lease then
    /// stops keeping its entry for a later hand-off. See [`Schedule::watch_runtime_end`].
    fn runtime_may_end(self: &Arc<Self>);

    /// Makes this lease ask the store immediately whether it still has its entry.
    fn check_now(self: &Arc<Self>);
}

/// A timer queue: the items of one runtime, ordered by due time. One task handles the items when
/// they become due. That task runs while the queue has items, and for a short time afterwards: see
/// [`IDLE_INTERVAL`].
pub(crate) struct Schedule<T: Scheduled> {
    /// Spawns jobs on the application's runtime.
    spawner: Arc<Spawner>,
    releases: Arc<ReleaseLimiter>,
    owners: OwnerSource,
    entries: Mutex<Entries<T>>,
    backlog: Backlog<T::Queued>,
    /// Wakes the timer task early if a new item is due before the task's sleep would end. It also
    /// wakes the fallback task that takes over the timers if a test pauses tokio's clock.
    earlier: watch::Sender<()>,
}

struct Entries<T> {
    items: BTreeMap<ScheduleSlot, Arc<T>>,
    next_number: NonZeroU32,
    /// Whether an item was inserted since the timer task last woke up.
    was_used: bool,
    task: Option<RunningTask>,
    /// Whether a newly started timer task may run on the library's renewal thread, instead of on
    /// the application's runtime.
    may_use_library_thread: bool,
    /// When the timer task next wakes up, if it is sleeping.
    next_check: Option<Reading>,
}

/// The currently running timer task, which handles the items when they become due.
struct RunningTask {
    number: NonZeroU32,
    /// The renewal thread on which the task runs, or `None` if the task runs on the application's
    /// runtime.
    thread: Option<ThreadUser>,
    /// Dropping this sender ends the task that watches for the shutdown of the application's
    /// runtime.
    watcher: Option<oneshot::Sender<()>>,
}

/// The key of an item in the timer queue. `number` distinguishes items with the same due time, and
/// wraps around after 2^32 insertions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScheduleSlot {
    due: Reading,
    number: NonZeroU32,
    /// How much earlier than `due` the item may be handled, in microseconds.
    slack: u32,
}

/// Items that are due, and have been removed from the timer queue.
pub(crate) struct DueBatch<T> {
    pub(crate) items: BTreeMap<ScheduleSlot, Arc<T>>,
    pub(crate) now: Moment,
    /// Makes a shutdown wait until the due leases in this batch have been handled. A shutdown finds
    /// leases through the timer queue, and these have already been removed from it. `None` if the
    /// batch is empty.
    pub(crate) call: Option<InFlightCall>,
}

impl<T> DueBatch<T> {
    const fn empty(now: Moment) -> Self {
        Self {
            items: BTreeMap::new(),
            now,
            call: None,
        }
    }
}

impl ScheduleSlot {
    /// Whether the timer queue must wait until this item is due before it handles the item. If
    /// `false`, the item may be handled slightly early.
    pub(crate) fn is_exact(&self) -> bool {
        self.slack == 0
    }

    fn may_be_handled(&self, now: Reading) -> bool {
        self.due.before(Duration::from_micros(self.slack.into())) <= now
    }
}

impl<T> Entries<T> {
    /// Creates the key under which an item is stored in the timer queue. The item is due at `now +
    /// after`, but may be handled up to `slack` before that.
    fn new_slot(&mut self, now: Moment, after: Duration, slack: Duration) -> ScheduleSlot {
        ScheduleSlot {
            due: now.reading().after(after),
            number: self.new_number(),
            slack: u32::try_from(slack.min(MAX_SLACK).as_micros()).unwrap_or_default(),
        }
    }

    fn new_number(&mut self) -> NonZeroU32 {
        let next = self.next_number.checked_add(1).unwrap_or(NonZeroU32::MIN);
        std::mem::replace(&mut self.next_number, next)
    }

    fn is_served_by(&self, task: NonZeroU32) -> bool {
        let current = self.task.as_ref();
        current.is_some_and(|current| current.number == task)
    }

    fn first_due(&self) -> Option<Reading> {
        self.items.keys().next().map(|slot| slot.due)
    }

    /// Removes and returns the items that are due. If there are any, it also takes items that are
    /// almost due, to save the timer task from waking again. It adds those only while the batch has
    /// fewer than [`MAX_BURST`] items.
    fn take_due(&mut self, now: Reading) -> BTreeMap<ScheduleSlot, Arc<T>> {
        if self.first_due().is_none_or(|due| due > now) {
            return BTreeMap::new();
        }
        let first_later = self.items.keys().enumerate().find(|(index, slot)| {
            let fills_up = *index < MAX_BURST && slot.may_be_handled(now);
            slot.due > now && !fills_up
        });
        let later = match first_later {
            Some((_, &slot)) => self.items.split_off(&slot),
            None => BTreeMap::new(),
        };
        std::mem::replace(&mut self.items, later)
    }
}

impl<T: Scheduled> Schedule<T> {
    /// Creates an empty timer queue for `runtime`. If `may_use_library_thread` is `true`, its items
    /// may be handled on the library's renewal thread.
    pub(crate) fn new(runtime: Handle, may_use_library_thread: bool) -> Arc<Self> {
        let spawner = Spawner::new(runtime, may_use_library_thread);
        Arc::new(Self {
            releases: ReleaseLimiter::new(Arc::clone(&spawner)),
            owners: OwnerSource::default(),
            spawner,
            entries: Mutex::new(Entries {
                items: BTreeMap::new(),
                next_number: NonZeroU32::MIN,
                was_used: false,
                task: None,
                may_use_library_thread,
                next_check: None,
            }),
            backlog: Backlog::new(),
            earlier: watch::Sender::new(()),
        })
    }

    pub(crate) fn runtime(&self) -> &Handle {
        self.spawner.runtime()
    }

    pub(crate) fn spawner(&self) -> &Arc<Spawner> {
        &self.spawner
    }

    /// Whether the timer queue has items but no task to handle them, because the task was dropped
    /// when its runtime shut down.
    pub(crate) fn is_abandoned(&self) -> bool {
        let entries = self.entries();
        entries.task.is_none() && !entries.items.is_empty()
    }

    /// Returns the library's renewal thread, if the timer task runs on it. Returns `None` if the
    /// caller's tokio clock is paused, because the renewal thread only sees real time.
    pub(crate) fn thread(&self) -> Option<ThreadUser> {
        let thread = self.entries().task.as_ref()?.thread.clone();
        thread.filter(|_| !clock::is_virtual())
    }

    /// Limits how many background releases are in flight on this runtime.
    pub(crate) fn releases(&self) -> &Arc<ReleaseLimiter> {
        &self.releases
    }

    /// Generates the random owner identities for the attempts that are sent from this runtime.
    pub(crate) fn owners(&self) -> &OwnerSource {
        &self.owners
    }

    /// Returns the backlog: requests that are due, but must wait until an earlier backend call has
    /// finished. A lease stays in the timer queue while its request is in the backlog.
    pub(crate) fn backlog(&self) -> &Backlog<T::Queued> {
        &self.backlog
    }

    fn entries(&self) -> MutexGuard<'_, Entries<T>> {
        lock(&self.entries)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries().items.is_empty()
    }

    /// Returns all items in the timer queue. This excludes items that the timer task has removed
    /// and is currently handling.
    pub(crate) fn items(&self) -> Vec<Arc<T>> {
        self.entries().items.values().cloned().collect()
    }

    /// Schedules `item` to be handled at `now + after`, or up to `slack` earlier. If the item is
    /// already scheduled, pass its current slot as `old`. The item is then moved atomically, so
    /// that a concurrent shutdown always finds it in the timer queue.
    pub(crate) fn insert(
        self: &Arc<Self>,
        item: &Arc<T>,
        old: Option<ScheduleSlot>,
        now: Moment,
        after: Duration,
        slack: Duration,
    ) -> ScheduleSlot {
        let mut entries = self.entries();
        let slot = entries.new_slot(now, after, slack);
        let moved = old.and_then(|old| entries.items.remove(&old));
        let item = moved.unwrap_or_else(|| Arc::clone(item));
        entries.items.insert(slot, item);
        self.wake(entries, slot, now);
        slot
    }

    pub(crate) fn remove(&self, slot: ScheduleSlot) {
        let removed = self.entries().items.remove(&slot);
        // Drop the item after the mutex is unlocked, because this may be the last reference to the
        // item.
        drop(removed);
    }

    /// Starts the timer task if it is not running. If the task is sleeping past the time at which
    /// the timer `slot` is due, wakes the task.
    fn wake(
        self: &Arc<Self>,
        mut entries: MutexGuard<'_, Entries<T>>,
        slot: ScheduleSlot,
        now: Moment,
    ) {
        entries.was_used = true;
        if entries.task.is_none() {
            self.start_task(entries);
        } else if entries.next_check.is_some_and(|check| slot.due < check) {
            // Schedule the next check at most `IDLE_INTERVAL` from now, because the timer task
            // sleeps no longer than that after an insertion. The `StandBy` task, which takes over
            // the timers if a test pauses tokio's clock, sleeps until this check. It must not sleep
            // longer than the timer task.
            let soon = now.reading().after(IDLE_INTERVAL);
            entries.next_check = Some(slot.due.min(soon));
            drop(entries);
            self.earlier.send_replace(());
        }
    }

    /// Removes and returns the items that are due. Also returns the time at which the timer task
    /// must next wake up.
    ///
    /// `task` is the ID of the calling timer task. That task must exit if the result has neither
    /// items nor a time.
    fn take_due(&self, task: NonZeroU32) -> (DueBatch<T>, Option<Reading>) {
        let moment = Moment::now();
        let now = moment.reading();
        let mut entries = self.entries();
        if !entries.is_served_by(task) {
            return (DueBatch::empty(moment), None);
        }
        let items = entries.take_due(now);
        entries.next_check = entries.first_due();
        if std::mem::take(&mut entries.was_used) {
            let soon = now.after(IDLE_INTERVAL);
            entries.next_check = Some(entries.next_check.map_or(soon, |check| check.min(soon)));
        } else if items.is_empty() && entries.next_check.is_none() {
            entries.task = None;
        }
        // A shutdown looks for leases in the timer queue, so it cannot find the ones that were just
        // removed. Count an operation as in flight, so that a shutdown waits until they have been
        // handled. Do this before unlocking the timer queue, or a concurrent shutdown could miss
        // them.
        let first = items.values().next();
        let due = DueBatch {
            call: first.map(|item| item.store().owned_call()),
            items,
            now: moment,
        };
        (due, entries.next_check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_that_are_not_due_yet_only_fill_up_a_burst() {
        const MS: Duration = Duration::from_millis(1);
        // The numbers of items that are due, that may be handled early, and that may not, and the
        // expected size of the batch.
        for (due, early, late, taken) in [
            (0, 0, 0, 0),
            (0, 3, 0, 0),
            (1, 3, 2, 4),
            (1, MAX_BURST, 0, MAX_BURST),
            (MAX_BURST + 7, 3, 2, MAX_BURST + 7),
        ] {
            let now = Moment::now();
            let mut entries = Entries {
                items: BTreeMap::new(),
                next_number: NonZeroU32::MIN,
                was_used: false,
                task: None,
                may_use_library_thread: false,
                next_check: None,
            };
            for (count, after, slack) in [(due, 0, 0), (early, 10, 10), (late, 10, 5)] {
                for _ in 0..count {
                    let slot = entries.new_slot(now, after * MS, slack * MS);
                    entries.items.insert(slot, Arc::new(()));
                }
            }
            let first = entries.take_due(now.reading());
            assert_eq!(first.len(), taken, "{due} {early} {late}");
            assert_eq!(entries.items.len(), due + early + late - taken);
        }
    }
}
