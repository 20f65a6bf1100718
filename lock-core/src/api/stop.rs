//! The graceful stop, which lets running work finish before the shutdown.
//!
//! Each body is counted in `StoreClient::work` from its start until its lock is given up. The stop
//! closes that counter at a moment when it is zero. So a body either finishes, or never starts.
//!
//! A busy process may never reach such a moment. So after half of its limit, the stop refuses new
//! bodies, and the running ones have the other half to finish.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::api::locks::Locks;
use crate::runtime::duration::divide;
use crate::runtime::timer;

impl Locks {
    /// Stops gracefully, and returns whether everything has finished. Call it at the end of `main`,
    /// when your service no longer accepts requests. It applies to this `Locks` and all clones.
    ///
    /// 1. Repeated jobs start no further run, and running jobs get their stop signal. Candidates
    ///    that do not lead withdraw from their elections.
    /// 2. The call waits up to `limit` for running work: the closures of `run` and `with`, the
    ///    functions with `#[locked]`, the work of [`LockGuard::spawn`](crate::LockGuard::spawn) and
    ///    [`LockGuard::run`](crate::LockGuard::run), and the runs of jobs. Locks can still be
    ///    acquired meanwhile, and leaders keep leading.
    /// 3. In the first half of `limit`, new work can start, and is waited for too. In the second
    ///    half, it fails with [`Closed`](crate::LockError::Closed), unless a running body starts
    ///    it. So choose a limit of at least twice your longest body.
    /// 4. It calls [`shutdown`](Self::shutdown), which cancels the work that is left, ends the
    ///    terms of leaders, and releases all locks. That takes up to 5 s if the store is silent.
    ///
    /// The call does not wait for a guard that you merely hold, for a caller that is waiting for
    /// its lock, or for the work of a leader. Inside a body, it waits for that body too, and so for
    /// the whole `limit`.
    ///
    /// A task that a body has spawned does not count as that body, and neither does code that
    /// merely holds a guard, such as that of `OncePer::acquire`. Their calls are refused in the
    /// second half. A refusal that its caller receives does not make the result `false`.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the stop continues in the background.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// if !locks.stop(Duration::from_secs(20)).await {
    ///     eprintln!("some work was cancelled, or the store did not respond");
    /// }
    /// # }
    /// ```
    #[doc(alias = "graceful")]
    pub async fn stop(&self, limit: Duration) -> bool {
        self.context.store.workload.stopping.close(|| {});
        let locks = self.clone();
        let stop = async move {
            let has_finished = locks.finish_work(limit).await;
            let is_released = locks.shutdown().await;
            // Another caller may have shut down first, for example after a second Ctrl-C.
            let has_cancelled = locks
                .context
                .store
                .workload
                .has_cancelled_work
                .load(Ordering::SeqCst);
            has_finished && is_released && !has_cancelled
        };
        // The caller may be a body, which is dropped when its lock is lost or shut down.
        match Handle::try_current() {
            Ok(runtime) => runtime.spawn(stop).await.unwrap_or(false),
            Err(_) => stop.await,
        }
    }

    /// Waits up to `limit` until no work is running, and keeps new work from starting after that.
    async fn finish_work(&self, limit: Duration) -> bool {
        let store = &self.context.store;
        let mut finished = pin!(async {
            // This includes a job that is still trying to record its success.
            store.workload.spawned.idle().await;
            store.workload.bodies.close_when_idle().await;
        });
        let half = divide(limit, 2);
        if timer::timeout(half, finished.as_mut()).await.is_some() {
            return true;
        }
        store
            .workload
            .admits_only_nested_work
            .store(true, Ordering::SeqCst);
        timer::timeout(half, finished).await.is_some()
    }
}
