//! Notifies the items of a schedule when the application's runtime shuts down.
//!
//! The schedule's own task cannot detect that, because it may run on the renewal thread. So an idle
//! task waits on the application's runtime. The runtime drops that task when it shuts down, and the
//! task's destructor notifies the items.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{Schedule, Scheduled};
use crate::engine::client::StoreClient;
use crate::runtime::boxed::boxed;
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

/// Delays the shutdown of a runtime until no call is in flight. This covers an item that the
/// schedule's task has just removed, and that the watcher therefore cannot find.
struct AwaitCalls(Arc<StoreClient>);

impl Job for AwaitCalls {
    type Output = ();

    async fn run(&mut self, _delay: Option<EndDelay>) {
        timer::timeout(END_LIMIT, pin!(self.0.idle())).await;
    }
}

impl<T: Scheduled> Schedule<T> {
    /// Makes sure that the current items are notified when the application's runtime shuts down. If
    /// it has already shut down, this call notifies them itself, so the caller must not hold the
    /// mutex of any item.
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
        self.runtime().spawn(boxed(
            RuntimeWatcher {
                schedule,
                idle,
                store,
            }
            .run(),
        ));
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
        // Close the channel before listing the items. A caller that inserts an item too late for
        // the list then sees the closed channel, and starts a new watcher.
        self.idle.close();
        for item in self.schedule.items() {
            catch_panic(|| item.runtime_may_end());
        }
        if let Some(store) = self.store.take() {
            self.schedule.spawner().spawn(AwaitCalls(store));
        }
    }
}
