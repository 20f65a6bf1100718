//! Tells the items of a schedule when the application's runtime ends.
//!
//! The schedule's own task cannot, because it may run on the thread of the library. So a task on
//! the application's runtime does nothing but wait: the runtime drops it at its end.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{Schedule, Scheduled};
use crate::engine::client::StoreClient;
use crate::runtime::spawner::{END_LIMIT, EndDelay, Job};
use crate::runtime::timer;
use crate::telemetry::catch_panic;

/// Calls [`Scheduled::runtime_may_end`] for each item when it is dropped.
struct RuntimeWatcher<T: Scheduled> {
    schedule: Arc<Schedule<T>>,
    /// Resolves when the schedule's task has ended, so that an idle process keeps no task.
    idle: oneshot::Receiver<()>,
    /// `None` after `idle` has resolved.
    store: Option<Arc<StoreClient>>,
}

/// Delays the end of a runtime until no call is in flight. The schedule's task may just have taken
/// an item out, and the watcher does not find that one.
struct AwaitCalls(Arc<StoreClient>);

impl Job for AwaitCalls {
    type Output = ();

    async fn run(&mut self, _delay: Option<EndDelay>) {
        timer::timeout(END_LIMIT, pin!(self.0.idle())).await;
    }
}

impl<T: Scheduled> Schedule<T> {
    /// Makes sure that the present items are told of the end of the application's runtime. If it
    /// has ended before, this call tells them, so the caller must not have locked an item.
    pub(crate) fn watch_runtime_end(self: &Arc<Self>, store: &Arc<StoreClient>) {
        let mut entries = self.entries();
        let watcher = entries.task.as_ref().and_then(|task| task.watcher.as_ref());
        if watcher.is_some_and(|watcher| !watcher.is_closed()) {
            return;
        }
        let (sender, idle) = oneshot::channel();
        if let Some(task) = &mut entries.task {
            task.watcher = Some(sender);
        }
        drop(entries);
        let schedule = Arc::clone(self);
        let store = Some(Arc::clone(store));
        self.runtime().spawn(
            RuntimeWatcher {
                schedule,
                idle,
                store,
            }
            .run(),
        );
    }
}

impl<T: Scheduled> RuntimeWatcher<T> {
    async fn run(mut self) {
        let _ = (&mut self.idle).await;
        self.store = None;
    }
}

impl<T: Scheduled> Drop for RuntimeWatcher<T> {
    fn drop(&mut self) {
        // Closed first: if an item is too late for this list, its caller starts a new watcher.
        self.idle.close();
        for item in self.schedule.items() {
            catch_panic(|| item.runtime_may_end());
        }
        if let Some(store) = self.store.take() {
            self.schedule.spawner().spawn(AwaitCalls(store));
        }
    }
}
