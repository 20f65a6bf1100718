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
    /// Resolves when the task that runs the lease timers has ended. This task then exits too, so
    /// that the library leaves no task running in a process that holds no locks.
    idle: oneshot::Receiver<()>,
    /// The store client whose in-flight calls must get time to finish if the runtime shuts down.
    /// This task sets it to `None` before a normal exit, so that its destructor waits for no calls.
    store: Option<Arc<StoreClient>>,
}

/// Delays the shutdown of a runtime until no call to the store is in flight, for at most
/// `END_LIMIT`.
///
/// The delay gives a release in progress time to finish. It is needed because a lease can miss the
/// notification that the runtime is shutting down. Only the leases in the timer queue are notified,
/// and a lease is not in that queue while the timer task handles it.
struct AwaitCalls(Arc<StoreClient>);

impl Job for AwaitCalls {
    type Output = ();

    async fn run(&mut self, _delay: Option<EndDelay>) {
        timer::timeout(END_LIMIT, pin!(self.0.idle())).await;
    }
}

impl<T: Scheduled> Schedule<T> {
    /// Arranges for the leases in the timer queue to be notified when the application's runtime
    /// shuts down. The caller must not hold the mutex of any of these leases, because this call
    /// notifies them itself if the runtime has already shut down.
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
        // Close the `idle` channel before reading the timer queue. The closed channel tells other
        // threads that this task no longer watches for the runtime's shutdown. A thread that adds a
        // lease later then starts a new watcher, so that lease is notified of the shutdown too.
        self.idle.close();
        for item in self.schedule.items() {
            catch_panic(|| item.runtime_may_end());
        }
        if let Some(store) = self.store.take() {
            self.schedule.spawner().spawn(AwaitCalls(store));
        }
    }
}
