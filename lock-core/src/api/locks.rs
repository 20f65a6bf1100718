//! [`Locks`]: creates locks on a backend, with a common prefix and default options.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;

use crate::api::any::AnyLock;
use crate::api::calls::closure_calls;
use crate::api::election::Election;
use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::api::lock_set::LockSet;
use crate::api::ticket::Ticket;
use crate::backend::LockBackend;
use crate::engine::acquire::Acquirer;
use crate::engine::lease::{Context, Lease};
use crate::policy::{
    GuardPolicy, LocalHandoff, LockOptions, RenewalPolicy, RetryPolicy, option_setters,
};
use crate::runtime::boxed::boxed;
use crate::runtime::timer;
use crate::types::error::LockError;
use crate::types::label::process_label;
use crate::types::name::LockName;

/// The time limit of [`Locks::shutdown`].
pub(crate) const SHUTDOWN_LIMIT: Duration = Duration::from_secs(5);

/// How long a shutdown lets the body of a job on another thread reach its next await point or its
/// end. Its last statement may have started the shutdown.
const JOB_POLL_LIMIT: Duration = Duration::from_millis(500);

/// The entry point: creates locks on one backend, with a common prefix and default options.
///
/// Create one `Locks` per backend and clone it, which is cheap. Clones share the wait queue. Two
/// separately created `Locks` compete through the store, like two processes.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{LockBackend, LockError, Locks};
///
/// # #[fixtures::example(memory)]
/// # async fn main(_: Locks) -> Result<(), LockError> {
/// # let backend = fixtures::examples::MemoryBackend::new();
/// // Or `fencelock::connect(url).await?`.
/// let locks = Locks::new(backend).with_prefix("shop:");
/// locks.run("invoice:7", async |_guard| println!("charging the card")).await?;
/// # Ok(()) }
/// ```
///
/// A `Locks` can live in a `static`, and serve several tokio runtimes.
///
/// # Forks and snapshots
///
/// A child that was forked without `exec` must create its own runtime, backend and `Locks`. Calls
/// on the parent's `Locks` fail with [`LockError::Invalid`]. The child must neither use nor drop
/// its parent's runtimes and guards, which share the parent's sockets. Call
/// [`install_global`](Self::install_global) only after the fork, because the child cannot replace
/// an inherited instance.
///
/// Do not resume a snapshot of a process or machine twice. Both copies would act as the same
/// holder.
#[derive(Debug, Clone)]
pub struct Locks {
    pub(super) context: Arc<Context>,
    prefix: Arc<str>,
    options: LockOptions,
}

impl Locks {
    /// Uses `backend`, without a prefix and with the default options.
    #[must_use]
    pub fn new(backend: impl LockBackend) -> Self {
        Self::from_arc(Arc::new(backend))
    }

    closure_calls! {
        pub fn(&self, name: impl LockName) -> LockGuard { self.lock(name) }
        example(locks, "")
    }

    /// Creates the lock called `name`: text, or a tuple of parts such as `("order", 7)`
    /// ([`LockName`]). Sends nothing. An invalid name is reported when the lock is used.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let order = locks.lock(("order", 7));
    /// assert_eq!(order.key().as_str(), "order:7");
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn lock(&self, name: impl LockName) -> DistributedLock {
        DistributedLock::new(&self.context, &self.prefix, &name, self.options.clone())
    }

    /// Creates an [`Election`], in which one of several processes is the leader. All candidates use
    /// the same `name`, which is also the name of the leader's lock. Sends nothing.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// locks.election("scheduler").run(async |_term| println!("leading")).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn election(&self, name: impl LockName) -> Election {
        Election::new(self.lock(name))
    }

    /// Creates a [`LockSet`], which takes the locks called `names` together: all of them or none.
    /// Sends nothing.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let guard = locks.all(["sku:3", "sku:9"]).acquire().await?;
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn all<N: LockName>(&self, names: impl IntoIterator<Item = N>) -> LockSet {
        let locks = names.into_iter().map(|name| self.lock(name));
        LockSet::new(locks.collect(), self.options.clone())
    }

    /// Creates an [`AnyLock`], which takes any one of the locks called `names`. Sends nothing.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let shard = locks.any((0..16).map(|number| ("shard", number))).acquire().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn any<N: LockName>(&self, names: impl IntoIterator<Item = N>) -> AnyLock {
        AnyLock::new(
            names.into_iter().map(|name| self.lock(name)),
            self.options.clone(),
        )
    }

    /// Like [`new`](Self::new), for a backend that is selected at run time.
    #[must_use]
    pub fn from_arc(backend: Arc<dyn LockBackend>) -> Self {
        Self {
            context: Context::new(backend),
            prefix: "".into(),
            options: LockOptions::default(),
        }
    }

    /// Prepends `prefix` to every name. All programs that use a lock must use the same prefix for
    /// it.
    ///
    /// Two prefixes separate their locks only if neither starts with the other. So end a prefix
    /// with a separator that names do not start with.
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl AsRef<str>) -> Self {
        self.prefix = prefix.as_ref().into();
        self
    }

    /// Sets the [label](Self::with_label) to the host name and the ID of this process, as in
    /// `web-1:4711`.
    #[must_use]
    pub fn with_process_label(self) -> Self {
        self.with_label(process_label())
    }

    option_setters!();

    fn map_options(mut self, change: impl FnOnce(LockOptions) -> LockOptions) -> Self {
        self.options = change(self.options);
        self
    }

    /// Turns a ticket into a guard, with a new owner and a greater fencing token. The options are
    /// those of this `Locks`, and the prefix is that of the ticket. Takes at most two operation
    /// timeouts, or six if the ticket's text ends with whitespace.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] if the lock has expired or the ticket was used before; otherwise the
    /// errors of [`DistributedLock::try_acquire`]. After [`LockError::Backend`] you may use the
    /// ticket again. After [`LockError::Unknown`] the lock may have been taken, and is released in
    /// the background.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock either still belongs to the ticket or is released.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// # let guard = locks.lock("report").acquire().await?;
    /// # let ticket = guard.into_ticket().await.unwrap();
    /// // The other process has called `guard.into_ticket()`, and sent the ticket.
    /// let guard = locks.resume(&ticket).await?;
    /// # Ok(()) }
    /// ```
    pub async fn resume(&self, ticket: &Ticket) -> Result<LockGuard, LockError> {
        let result = self.take_over(ticket).await;
        if result.as_ref().is_err_and(LockError::is_lost) {
            // Only the ticket's own lock has its owner, so trying several keys takes no other lock.
            for trimmed in ticket.trimmed() {
                let result = boxed(self.take_over(&trimmed)).await;
                if !result.as_ref().is_err_and(LockError::is_lost) {
                    return result;
                }
            }
        }
        result
    }

    async fn take_over(&self, ticket: &Ticket) -> Result<LockGuard, LockError> {
        let key = ticket.key();
        if !self.context.store.capabilities.hand_over {
            let what = "handing a lock over".to_owned();
            return Err(LockError::Unsupported {
                key: key.clone(),
                what,
            });
        }
        Acquirer::new(&self.context, key, &self.options, 1)?
            .resume(ticket.owner())
            .await
            .map(LockGuard::new)
    }

    /// Stops using the backend immediately, for this `Locks` and all clones. Call it at the end of
    /// `main`, so that no lock stays busy until its ttl expires. A service calls
    /// [`stop`](Self::stop) instead, which first lets running work finish.
    ///
    /// 1. New calls and current waiters get [`LockError::Closed`]. Each waiter sends one request to
    ///    leave the store's queue. The outcome of that request does not affect the return value,
    ///    because a place in that queue expires within seconds.
    /// 2. Every guard loses its lock, with the reason
    ///    [`ShutDown`](crate::LossReason::ShutDown), and all locks are released. The log and the
    ///    metrics count them as released, not as lost.
    /// 3. The call waits up to 5 s for all requests in flight. It returns whether all of them
    ///    completed. A job with `once_per` that has succeeded is recorded before its lock is
    ///    released. If the recording fails, or if the job's body does not reach an await point
    ///    within 0.5 s, the result is `false`. It is also `false` while the store entry that
    ///    records an earlier success has yet to be written or extended.
    ///
    /// Before the call, drop each lock future that you no longer poll, as after a `select!` on
    /// `&mut future`. Its request cannot finish, so the shutdown would wait for it until the
    /// timeout.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, releases that have started continue in the background. You may
    /// call it again.
    ///
    /// ```
    /// # use lock_core::Locks;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), ()> {
    /// if !locks.shutdown().await {
    ///     eprintln!("some locks stay busy until their ttl expires");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn shutdown(&self) -> bool {
        let store = &self.context.store;
        if store.workload.bodies.idle().now_or_never().is_none() {
            store
                .workload
                .has_cancelled_work
                .store(true, Ordering::SeqCst);
        }
        let done = pin!(async {
            // The locks are released even if this future is dropped, which happens if the body of a
            // job has started the shutdown.
            let closing = DropGuard::new(&self.context, |context| context.close(Lease::shut_down));
            // No body is polled from now on, so none can succeed after its lock was released.
            let polls = pin!(
                store
                    .workload
                    .job_polls
                    .shut_down(|| store.workload.stopping.close(|| {}))
            );
            let have_ended = timer::timeout(JOB_POLL_LIMIT, polls).await.is_some();
            drop(closing);
            store.drained().await;
            have_ended
        });
        let is_done = timer::timeout(SHUTDOWN_LIMIT, done).await == Some(true);
        store.losses.report_unnoticed();
        is_done && !self.has_unrecorded_job()
    }

    /// Whether a job has succeeded, but its success is not yet recorded for long enough.
    pub(crate) fn has_unrecorded_job(&self) -> bool {
        self.context
            .store
            .workload
            .unrecorded_jobs
            .load(Ordering::SeqCst)
            > 0
    }

    /// Releases the lingering leases. Then waits up to `limit` until no request is in flight, and
    /// returns `false` on a timeout.
    #[cfg(feature = "blocking")]
    pub(crate) async fn idle_within(&self, limit: Duration) -> bool {
        self.context.leases().iter().for_each(Lease::end_linger);
        let idle = pin!(self.context.store.idle());
        timer::timeout(limit, idle).await.is_some()
    }
}
