//! One term of a leader.

use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use futures_util::FutureExt as _;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::api::body::{Held, OwnedBody, run_while_held};
use crate::api::guard::LockGuard;
use crate::api::loss_handle::LossHandle;
use crate::types::error::{LockError, LossReason};
use crate::types::fencing::FencingToken;
use crate::types::key::LockKey;

/// One term of a leader. Clone it for other tasks and threads that work for the leader. They do not
/// stop automatically when the term ends: they must wait for [`lost`](Self::lost), or check
/// [`is_held`](Self::is_held).
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # async fn save(token: lock_core::FencingToken) {}
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// locks.election("scheduler").run(async |term| {
///     // The resource rejects the writes of an earlier leader by their token.
///     save(term.token()).await;
/// }).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Term {
    token: FencingToken,
    loss: LossHandle,
    work: Arc<Work>,
    /// Set for the terms that a candidate has given to the program, and not for its own copies.
    _in_use: Option<Arc<InUse>>,
}

/// Counts the calls of [`Term::run`] on all clones of a term, and the clones that the program has.
#[derive(Debug, Default)]
struct Work {
    begun: AtomicU64,
    ended: AtomicU64,
    /// The number of [`InUse`] values.
    users: AtomicU64,
    /// Notified when `users` falls to zero.
    unused: Notify,
}

/// Shared by a term that the program has received, and by its clones.
#[derive(Debug)]
struct InUse(Arc<Work>);

impl Drop for InUse {
    fn drop(&mut self) {
        if self.0.users.fetch_sub(1, SeqCst) == 1 {
            self.0.unused.notify_waiters();
        }
    }
}

/// A call of [`Term::run`] that has neither returned nor been dropped.
struct Running<'a>(&'a Work);

impl<'a> Running<'a> {
    fn begin(work: &'a Work) -> Self {
        work.begun.fetch_add(1, SeqCst);
        Self(work)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, SeqCst);
    }
}

impl Term {
    pub(super) fn new(guard: &LockGuard) -> Option<Self> {
        Some(Self {
            token: guard.fencing_token()?,
            loss: guard.loss(),
            work: Arc::default(),
            _in_use: None,
        })
    }

    /// Marks this value, and its later clones, as the program's.
    pub(super) fn for_program(self) -> Self {
        self.work.users.fetch_add(1, SeqCst);
        Self {
            _in_use: Some(Arc::new(InUse(Arc::clone(&self.work)))),
            ..self
        }
    }

    /// Resolves when the program drops its last clone of this term. The future sees each such drop
    /// after this call, even one before its first poll.
    pub(super) fn unused(&self) -> Notified<'_> {
        self.work.unused.notified()
    }

    /// The number of calls of [`run`](Self::run) so far, or `None` while one of them is running.
    pub(super) fn finished_runs(&self) -> Option<u64> {
        let ended = self.work.ended.load(SeqCst);
        (ended == self.work.begun.load(SeqCst)).then_some(ended)
    }

    /// The number of the term, which is greater than that of every earlier one. Send it with each
    /// write, and make the resource reject smaller ones: see [`Fence`](crate::Fence).
    #[must_use]
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// The key of the election's lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.loss.key()
    }

    /// The handle of the term's lock, for code that accepts the lock of either a term or a guard.
    #[must_use]
    pub fn loss(&self) -> LossHandle {
        self.loss.clone()
    }

    /// Whether the term is still active. It compares the deadline with the clock, without I/O. Once
    /// false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.loss.is_held()
    }

    /// Resolves with the reason when the term ends.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// ```
    /// # async fn schedule_jobs() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// # let mut candidate = locks.election("scheduler").spawn();
    /// # let term = candidate.next_term().await.unwrap();
    /// tokio::select! {
    ///     reason = term.lost() => println!("no longer the leader: {reason}"),
    ///     () = schedule_jobs() => {}
    /// }
    /// # }
    /// ```
    pub async fn lost(&self) -> LossReason {
        self.loss.lost().await
    }

    /// Runs `future` while the term is active: see [`LockGuard::run`]. If `future` panics, the term
    /// ends, so that another candidate does the work. If it returns, the term goes on until
    /// [`Candidate::next_term`](crate::Candidate::next_term) finds that the work has ended.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] if the term ended before `future` was done. In that case `future` is
    /// dropped at its current await point.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `future`.
    ///
    /// ```
    /// # async fn schedule_jobs() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// # let mut candidate = locks.election("scheduler").spawn();
    /// # let term = candidate.next_term().await.unwrap();
    /// match term.run(schedule_jobs()).await {
    ///     Ok(()) => candidate.resign().await,
    ///     Err(error) => println!("the term has ended: {error}"),
    /// }
    /// # }
    /// ```
    pub fn run<F: Future>(&self, future: F) -> impl Future<Output = Result<F::Output, LockError>> {
        let running = Running::begin(&self.work);
        let future = future.inspect(|_| drop(running));
        let loss = async {
            let never = pin!(pending::<!>());
            let Err(lost) = run_while_held(never, self.lost(), || self.loss.check()).await;
            lost
        };
        OwnedBody {
            body: Some(future),
            loss,
            held: self,
            work: None,
        }
    }

    /// Reports progress: see [`while_progressing`](crate::RenewalPolicy::while_progressing).
    pub fn checkpoint(&self) {
        self.loss.checkpoint();
    }
}

impl Held for Term {
    fn check_held(&self) -> Result<(), LockError> {
        self.loss.check()
    }

    fn after_panic<F>(&self, mut body: Pin<&mut Option<F>>) {
        body.set(None);
        self.loss.release_in_background();
    }
}
