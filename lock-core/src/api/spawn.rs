//! Work that must finish: it runs under its lock in a task of its own.

use std::mem::DropGuard;
use std::ops::AsyncFnOnce;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::Either;
use tokio::runtime::Handle;
use tokio::task::JoinError;

use crate::api::guard::{LockGuard, after_work};
use crate::api::locks::Locks;
use crate::engine::client::StoreClient;
use crate::engine::lease::unnoticed::UnnoticedLoss;
use crate::engine::shutdown::Call;
use crate::runtime::timer;
use crate::telemetry::{self, in_current_span};
use crate::types::error::LockError;

/// A closure whose future can move to another thread. Stable Rust cannot require that of an
/// `AsyncFnOnce`, but each async closure is also an `FnOnce` that returns its future.
pub trait SendBody<'a, T, Guard = LockGuard> {
    type Future: Future<Output = T> + Send;

    fn start(self, guard: &'a Guard) -> Self::Future;
}

impl<'a, T, F, Work, Guard: 'a> SendBody<'a, T, Guard> for F
where
    F: FnOnce(&'a Guard) -> Work,
    Work: Future<Output = T> + Send,
{
    type Future = Work;

    fn start(self, guard: &'a Guard) -> Work {
        self(guard)
    }
}

impl LockGuard {
    /// Runs `body` under this lock in a task of its own, and then releases the lock or leaves it to
    /// expire, as the [`GuardPolicy`](crate::GuardPolicy) says. Use it for work that must not stop
    /// halfway, such as a payment in a handler that the server drops when its client disconnects.
    ///
    /// The task starts immediately. Only the loss of the lock cancels the body, at its current
    /// await point. With the feature `tracing`, the body runs in the caller's span.
    ///
    /// A [shutdown](Locks::shutdown) counts as a loss, and [`Locks::stop`] waits for the body.
    ///
    /// ```
    /// # use lock_core::{FencingToken, LockError, Locks};
    /// # async fn charge(order: u64, token: Option<FencingToken>) -> u32 { 100 }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// # let order = 7;
    /// let guard = locks.lock(("payment", order)).try_acquire().await?;
    /// let work = guard.spawn(async move |guard| charge(order, guard.fencing_token()).await);
    /// let cents = work.await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the lock was lost before the body was done. The body may still have
    ///   finished, because the store can reveal a loss at the release. A release that fails is not
    ///   an error.
    /// - [`LockError::Closed`] if a [stop](Locks::stop) has refused the body, or if the runtime
    ///   shut down before the task finished.
    ///
    /// # Panics
    ///
    /// If the body panics. The lock is released in the background then.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the body keeps running, and its result is dropped. A loss is then
    /// logged. So is the refusal by a stop, which then returns `false`.
    pub fn spawn<T, F>(
        self,
        body: F,
    ) -> impl Future<Output = Result<T, LockError>> + Send + use<T, F>
    where
        T: Send + 'static,
        F: AsyncFnOnce(&Self) -> T + for<'a> SendBody<'a, T> + Send + 'static,
    {
        let key = self.key().clone();
        let lease = self.lease();
        let runtime = Handle::try_current().unwrap_or_else(|_| lease.spawner().runtime().clone());
        let counted = Call::new(Arc::clone(&lease.store().workload.spawned));
        if let Err(refusal) = self.begin_work() {
            return Either::Left(refuse(Arc::clone(lease.store()), refusal));
        }
        let task = runtime.spawn(in_current_span(async move {
            let _counted = counted;
            let result = async move {
                let output = self.run_until_lost(pin!(body.start(&self))).await?;
                after_work(self.release_by_policy().await, None).map(|()| output)
            };
            let result = result.await;
            (UnnoticedLoss::new(&lease, &result), result)
        }));
        Either::Right(async move {
            match task.await.map_err(JoinError::try_into_panic) {
                Ok((loss, result)) => {
                    loss.dismiss();
                    result
                }
                Err(Ok(panic)) => resume_unwind(panic),
                Err(Err(_cancelled)) => Err(LockError::Closed { key }),
            }
        })
    }
}

/// Returns the error for a body that a stop has refused. If the caller drops this future instead,
/// it relies on the body running, so the work counts as cancelled.
fn refuse<T>(
    store: Arc<StoreClient>,
    refusal: LockError,
) -> impl Future<Output = Result<T, LockError>> {
    let unreceived = DropGuard::new(store, |store| {
        store
            .workload
            .has_cancelled_work
            .store(true, Ordering::SeqCst);
        telemetry::spawned_work_refused();
    });
    async move {
        DropGuard::dismiss(unreceived);
        Err(refusal)
    }
}

impl Locks {
    /// Waits up to `limit` for all work of [`LockGuard::spawn`] to finish, and returns whether it
    /// did. This covers the work under the locks of this `Locks` and of its clones.
    ///
    /// It also waits for each running body of `OncePer::spawn` and for the write that records the
    /// run, but never for an idle job. Stop the jobs first, or one of them can begin a run after
    /// this call.
    ///
    /// New work can start meanwhile, and is waited for too. The call does not wait for a closure of
    /// `run` or `with`, and stops nothing. To end a service, use [`stop`](Self::stop).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// if !locks.drain(Duration::from_secs(20)).await {
    ///     eprintln!("some work has not finished");
    /// }
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn drain(&self, limit: Duration) -> bool {
        let idle = pin!(self.context.store.workload.spawned.idle());
        timer::timeout(limit, idle).await.is_some()
    }
}
