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

/// A background task periodically checks whether a test has paused tokio's clock. This is the
/// minimum time that the task sleeps between two checks.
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
        // If a test pauses tokio's clock, the timers must move from the renewal thread to the
        // application's runtime. Spawn a task that watches for such a pause. Only a current-thread
        // runtime can pause its clock, so other runtimes do not need this task.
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

/// The state of the task that runs a timer queue. Dropping this value unregisters the task, even if
/// the task was never polled. The next insertion into the timer queue then starts a new task.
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

/// A task that keeps the library's timers working in tests that pause tokio's clock. The timers may
/// run on the library's renewal thread, which does not see the paused clock. This task runs on the
/// application's runtime. If it finds that the clock is paused, it moves the timers to that
/// runtime.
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

    /// Moves the timers from the library's renewal thread to the application's runtime. Returns the
    /// new timer task, which the caller must run. Returns `None` if the renewal thread no longer
    /// has a timer task for this timer queue.
    fn take_over(&self) -> Option<TaskGuard<T>> {
        let mut entries = self.schedule.entries();
        entries.may_use_library_thread = false;
        entries.task.as_ref()?.thread.as_ref()?;
        Some(self.schedule.new_task(&mut entries, None))
    }
}
