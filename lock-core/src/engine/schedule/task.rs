//! The timer task, which handles the items of a timer queue when they become due. It runs on the
//! library's renewal thread or on the application's runtime.
//!
//! A single task sleeps until the first item is due, because a tokio timer and a task for each lock
//! would cost more than the renewals themselves. The task exits when the timer queue has been empty
//! for a moment, so that the library keeps no task or thread in a process without locks.

use std::num::NonZeroU32;
use std::pin::pin;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use tokio::runtime::RuntimeFlavor;
use tokio::task::JoinHandle;

use super::{Entries, IDLE_INTERVAL, RunningTask, Schedule, Scheduled};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{self, Moment};
use crate::runtime::threads::{RENEWALS, ThreadUser};
use crate::runtime::timer;

/// The minimum sleep between two checks of whether a test has paused tokio's clock. The [`StandBy`]
/// task makes these checks.
const MIN_STAND_BY: Duration = Duration::from_millis(10);

impl<T: Scheduled> Schedule<T> {
    pub(super) fn start_task(self: &Arc<Self>, mut entries: MutexGuard<'_, Entries<T>>) {
        entries.next_check = None;
        let thread = entries
            .may_use_library_thread
            .then(|| RENEWALS.get())
            .flatten();
        let task = self.new_task(&mut entries, thread.clone());
        drop(entries);
        let Some(thread) = thread else {
            self.runtime().spawn(boxed(task.run()));
            return;
        };
        // Spawn the timer task on the renewal thread directly, and not from the `StandBy` task that
        // watches for a paused test clock. `StandBy` runs on the application's runtime. If the
        // application blocked that runtime before `StandBy` was first polled, renewals would not
        // start.
        let task = thread.runtime.spawn(boxed(task.run()));
        // The `StandBy` task takes over the timers if a test pauses tokio's clock. Only a
        // current-thread runtime can pause its clock, so other runtimes do not need that task.
        if self.runtime().runtime_flavor() == RuntimeFlavor::CurrentThread {
            let schedule = Arc::clone(self);
            self.runtime()
                .spawn(boxed(StandBy { schedule, task }.run()));
        }
    }

    /// Registers a new timer task for this queue. The previous timer task, if any, exits when it
    /// next wakes up.
    fn new_task(
        self: &Arc<Self>,
        entries: &mut Entries<T>,
        thread: Option<ThreadUser>,
    ) -> TaskGuard<T> {
        let number = entries.new_number();
        entries.task = Some(RunningTask {
            number,
            thread,
            watcher: None,
        });
        TaskGuard {
            schedule: Arc::clone(self),
            number,
        }
    }
}

/// The state of a timer task. Dropping this value, even before the task is first polled,
/// unregisters the task, so that inserting the next item starts a new timer task.
struct TaskGuard<T: Scheduled> {
    schedule: Arc<Schedule<T>>,
    number: NonZeroU32,
}

impl<T: Scheduled> TaskGuard<T> {
    async fn run(self) {
        let schedule = &self.schedule;
        let mut earlier = schedule.earlier.subscribe();
        loop {
            earlier.mark_unchanged();
            let (due, next_check) = schedule.take_due(self.number);
            let is_nothing_due = due.call.is_none();
            T::handle_due(due);
            match next_check {
                None if is_nothing_due => return,
                None => {}
                Some(check) => {
                    let pause = Moment::now().reading().until(check);
                    timer::timeout(pause, pin!(earlier.changed())).await;
                }
            }
        }
    }
}

impl<T: Scheduled> Drop for TaskGuard<T> {
    fn drop(&mut self) {
        let mut entries = self.schedule.entries();
        if entries.is_served_by(self.number) {
            entries.task = None;
        }
    }
}

/// A fallback task for tests that pause tokio's clock. Timers that run on the library's renewal
/// thread only see real time. So this task waits on the application's runtime, and takes over those
/// timers if that runtime's clock is paused.
struct StandBy<T: Scheduled> {
    schedule: Arc<Schedule<T>>,
    task: JoinHandle<()>,
}

impl<T: Scheduled> StandBy<T> {
    async fn run(self) {
        let mut earlier = self.schedule.earlier.subscribe();
        while !self.task.is_finished() {
            if clock::is_virtual() {
                let task = self.take_over();
                self.task.abort();
                if let Some(task) = task {
                    task.run().await;
                }
                return;
            }
            earlier.mark_unchanged();
            let next_check = self.schedule.entries().next_check;
            let now = Moment::now().reading();
            let pause = next_check.map_or(IDLE_INTERVAL, |check| now.until(check));
            timer::timeout(pause.max(MIN_STAND_BY), pin!(earlier.changed())).await;
        }
    }

    /// Returns a new timer task for the application's runtime, which replaces the timer task on the
    /// renewal thread. Returns `None` if no timer task is registered on that thread anymore.
    fn take_over(&self) -> Option<TaskGuard<T>> {
        let mut entries = self.schedule.entries();
        entries.may_use_library_thread = false;
        entries.task.as_ref()?.thread.as_ref()?;
        Some(self.schedule.new_task(&mut entries, None))
    }
}
