//! Notifies the items of a timer queue when the application's runtime shuts down.
//!
//! The timer task cannot detect that the application's runtime shuts down, because it may run on
//! the library's renewal thread. So a separate watcher task waits on the application's runtime. The
//! runtime drops the watcher when it shuts down, and the watcher's destructor notifies the items in
//! the timer queue.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{Schedule, Scheduled};
use crate::engine::client::StoreClient;
use crate::runtime::boxed::boxed;
use crate::runtime::spawner::{END_LIMIT, EndDelay, Job};
use crate::runtime::timer;
use crate::telemetry::catch_panic;

/// A task that waits on the application's runtime. When the task is dropped, it calls
/// [`Scheduled::runtime_may_end`] for each item in the timer queue.
struct RuntimeWatcher<T: Scheduled> {
    schedule: Arc<Schedule<T>>,
    /// Resolves when the timer task has ended. The watcher then exits too, so that the library
    /// leaves no task running in a process without locks.
    idle: oneshot::Receiver<()>,
    /// The store whose in-flight calls a runtime shutdown must wait for. It is set to `None` when
    /// the watcher exits normally, because the runtime is then not shutting down.
    store: Option<Arc<StoreClient>>,
}

/// Delays the shutdown of a runtime until no call to the store is in flight, for at most
/// `END_LIMIT`.
///
/// Only the leases in the timer queue are notified of the shutdown. A lease leaves that queue while
/// the timer task handles it, so it can miss the notification. If such a lease is being released,
/// the delay gives the release time to finish.
struct AwaitCalls(Arc<StoreClient>);

impl Job for AwaitCalls {
    type Output = ();

    async fn run(&mut self, _delay: Option<EndDelay>) {
        timer::timeout(END_LIMIT, pin!(self.0.idle())).await;
    }
}

impl<T: Scheduled> Schedule<T> {
    /// Makes sure that the items in the timer queue are notified when the application's runtime
    /// shuts down. If the runtime has already shut down, this call notifies the items directly, so
    /// the caller must not hold the mutex of any item.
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
        // Mark this watcher task as ended (by closing `idle`) before reading the items in the timer
        // queue. A thread that adds an item later then starts a new watcher, so that item is also
        // notified of the runtime's shutdown.
        self.idle.close();
        for item in self.schedule.items() {
            catch_panic(|| item.runtime_may_end());
        }
        if let Some(store) = self.store.take() {
            self.schedule.spawner().spawn(AwaitCalls(store));
        }
    }
}
