//! The task that serves a schedule, on the renewal thread or on the application's runtime.
//!
//! A single task sleeps until the first item is due, because a timer and a task for each lock would
//! cost more than the renewals themselves. The task exits when the schedule has been empty for a
//! moment, so that the library keeps no task or thread in a process without locks.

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

/// The minimum interval between two checks of a [`StandBy`] task.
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
        // Spawn the schedule's task from here, and not from the `StandBy` task, because the
        // application may block its runtime before the standby first runs.
        let task = thread.runtime.spawn(boxed(task.run()));
        // Only a current-thread runtime can pause its clock, so other runtimes need no standby.
        if self.runtime().runtime_flavor() == RuntimeFlavor::CurrentThread {
            let schedule = Arc::clone(self);
            self.runtime()
                .spawn(boxed(StandBy { schedule, task }.run()));
        }
    }

    /// Registers a new task for the schedule. The previous task, if any, exits when it next wakes
    /// up.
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

/// The task of a schedule. Dropping it, even before its first poll, unregisters it, so that the
/// next insertion starts a new task.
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

/// A standby task on the application's runtime, which exists while the renewal thread serves the
/// schedule. If a test pauses tokio's clock, the standby takes over, because the renewal thread
/// only sees real time.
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

    /// Returns a task that replaces the task on the renewal thread, if the old task still serves
    /// the schedule.
    fn take_over(&self) -> Option<TaskGuard<T>> {
        let mut entries = self.schedule.entries();
        entries.may_use_library_thread = false;
        entries.task.as_ref()?.thread.as_ref()?;
        Some(self.schedule.new_task(&mut entries, None))
    }
}
