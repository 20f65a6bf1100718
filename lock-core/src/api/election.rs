//! Leader election: at any time, at most one of several candidates leads.

use std::ops::AsyncFnOnce;
use std::panic::resume_unwind;
use std::time::Duration;

use futures_util::future::join;

use crate::api::body::run_while_held;
use crate::api::candidate::Candidate;
use crate::api::guard::LockGuard;
use crate::api::listing::Listing;
use crate::api::lock::DistributedLock;
use crate::api::loss_handle::LossHandle;
use crate::policy::{GuardPolicy, LocalHandoff, MIN_DELAY, RenewalPolicy, RetryPolicy};
use crate::runtime::threads::caught;
use crate::runtime::timer;
use crate::telemetry::TermLog;
use crate::types::error::{LockError, LossReason};
use crate::types::fencing::FencingToken;
use crate::types::key::LockKey;

/// Elects a leader among the processes that use the same name. Created by
/// [`Locks::election`](crate::Locks::election), and cheap to clone.
///
/// The leader holds a lock. Each time that a candidate gets it, a new [`Term`] begins. The fencing
/// token of the lock is the number of the term.
///
/// A leader that dies is replaced when its ttl ends. So is one that hangs, if it has to report its
/// progress ([`RenewalPolicy::while_progressing`]).
///
/// [`run`](Self::run) calls a closure in each term. [`spawn`](Self::spawn) returns a handle that
/// says whether this process leads. The store must have fencing tokens
/// ([`LockError::Unsupported`]).
///
/// ```
/// # use lock_core::{Locks, LockError, Term};
/// # async fn schedule_jobs(term: Term) {}
/// # async fn doc(locks: Locks) -> Result<(), LockError> {
/// let election = locks.election("scheduler");
/// election.run(async |term| schedule_jobs(term).await).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Election {
    pub(super) lock: DistributedLock,
    pub(super) is_listed: bool,
}

impl Election {
    pub(crate) fn new(lock: DistributedLock) -> Self {
        let options = lock.options().clone().__as_candidate(true);
        let lock = lock
            .with_options(options)
            .with_retry(RetryPolicy::default().wait_forever())
            .with_guard(GuardPolicy::Release)
            // Otherwise a grant reserves more than one token, and others do not know which of them
            // is in use.
            .with_local_handoff(LocalHandoff::never());
        Self {
            lock,
            is_listed: false,
        }
    }

    /// How long a leader that has died blocks the others: 10 ms to 24 h. Default: 30 s.
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.lock = self.lock.with_ttl(ttl);
        self
    }

    /// Whether, how often and for how long a leader keeps its lock. Default: it is renewed three
    /// times per ttl, for as long as the leader works.
    #[must_use]
    pub fn with_renewal(mut self, renewal: RenewalPolicy) -> Self {
        self.lock = self.lock.with_renewal(renewal);
        self
    }

    /// The name of this candidate in [`Leader::label`](crate::Leader::label). Default: the label of
    /// the [`Locks`](crate::Locks).
    #[must_use]
    pub fn with_label(mut self, label: impl Into<String>) -> Self {
        self.lock = self.lock.with_label(label);
        self
    }

    /// Takes part in the election, without a time limit. Calls `lead` each time that this candidate
    /// becomes the leader. When `lead` returns, the leader resigns, the next candidate leads at
    /// once, and the call returns the output.
    ///
    /// If the leadership is lost, `lead` is dropped at its current await point, before the lease
    /// ends. The candidate then waits for its next term. So it does if `lead` returns after a loss.
    ///
    /// `lead` is an async closure, and is cloned for each term: it can use variables by reference,
    /// and move values that can be cloned. For work with `&mut` state, use [`spawn`](Self::spawn).
    ///
    /// A task that `lead` starts with `tokio::spawn` keeps running after the term ends. Spawn it on
    /// a `JoinSet` inside `lead`, which aborts its tasks when it is dropped.
    ///
    /// **Warning:** A process can be paused between any two instructions, and write after its term
    /// has ended. Send the [token](Term::token) of the term with each write, and let the resource
    /// refuse smaller ones.
    ///
    /// # Errors
    ///
    /// - [`LockError::Unsupported`] if the store has no fencing tokens.
    /// - [`LockError::Closed`] after a [shutdown](crate::Locks::shutdown).
    /// - Other errors that a retry cannot fix: see [`DistributedLock::try_acquire`] and
    ///   [`LockError::is_retryable`]. If the store has accepted this client before, a refusal such
    ///   as a wrong password is an error only after two minutes.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `lead` is dropped, and a leader resigns in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn schedule_jobs() {}
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// locks.election("scheduler").run(async |term| {
    ///     println!("leading in term {}", term.token());
    ///     schedule_jobs().await; // dropped if the leadership is lost
    /// }).await?;
    /// # Ok(()) }
    /// ```
    pub async fn run<T, F>(&self, lead: F) -> Result<T, LockError>
    where
        F: Clone + AsyncFnOnce(Term) -> T,
    {
        let listing = Listing::start(self);
        loop {
            let (guard, term) = self.win().await?;
            let (lead, log) = (lead.clone(), TermLog::begin(term.token().into()));
            let ended = guard.run_until_lost(lead(term)).await;
            // After a shutdown there is no next term, so the output counts.
            let is_final = matches!(guard.lease().check(), Ok(_) | Err(LossReason::ShutDown));
            match ended {
                Ok(output) if is_final => {
                    // If this fails, it is retried in the background.
                    let _ = Box::pin(join(guard.release(), listing.leave())).await;
                    return Ok(output);
                }
                _ => {
                    let reason = guard.lost().await;
                    drop((guard, log));
                    self.step_back(reason).await;
                }
            }
        }
    }

    /// Takes part in the election in a task of the current runtime, and returns its handle. An
    /// error that a retry cannot fix ends the task: see [`Candidate::stop`].
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn schedule_jobs() {}
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let mut candidate = locks.election("scheduler").spawn();
    /// if let Some(term) = candidate.next_term().await {
    ///     term.run(schedule_jobs()).await?;
    /// }
    /// candidate.stop().await?;
    /// # Ok(()) }
    /// ```
    #[must_use = "dropping the handle ends the candidacy"]
    pub fn spawn(&self) -> Candidate {
        Candidate::spawn(self.clone())
    }

    /// Waits until this candidate is the leader.
    pub(super) async fn win(&self) -> Result<(LockGuard, Term), LockError> {
        self.check()?;
        let guard = self.lock.acquire().await?;
        let term = Term::new(&guard).ok_or_else(|| self.unsupported())?;
        Ok((guard, term))
    }

    /// Lets the others go first after a term that this candidate has ended, or in which it hung. It
    /// would learn before them that the lock is free.
    pub(super) async fn step_back(&self, reason: LossReason) {
        use LossReason::{HeldTooLong, NoProgress, Released};
        if matches!(reason, NoProgress | HeldTooLong | Released) {
            self.pause().await;
        }
    }

    /// Waits for as long as other candidates wait at most before they ask the store again.
    pub(super) async fn pause(&self) {
        timer::sleep(self.lock.options().recheck().max(MIN_DELAY)).await;
    }

    pub(super) fn check(&self) -> Result<(), LockError> {
        if self.lock.has_fencing() {
            return Ok(());
        }
        Err(self.unsupported())
    }

    fn unsupported(&self) -> LockError {
        LockError::Unsupported {
            key: self.lock.key().clone(),
            what: "elections, because it has no fencing tokens".to_owned(),
        }
    }
}

/// One term of a leader. Clone it for other tasks and threads that work for the leader. They do not
/// end with the term by themselves: they wait for [`lost`](Self::lost), or check
/// [`is_held`](Self::is_held).
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # async fn save(token: lock_core::FencingToken) {}
/// # async fn doc(locks: Locks) -> Result<(), LockError> {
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
}

impl Term {
    pub(super) fn new(guard: &LockGuard) -> Option<Self> {
        Some(Self {
            token: guard.fencing_token()?,
            loss: guard.loss(),
        })
    }

    /// The number of the term, which is greater than that of every earlier one. Send it with each
    /// write, and let the resource refuse smaller ones: see [`Fence`](crate::Fence).
    #[must_use]
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// The key of the election's lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.loss.key()
    }

    /// The handle of the term's lock, for code that also works with the lock of a guard.
    #[must_use]
    pub fn loss(&self) -> LossHandle {
        self.loss.clone()
    }

    /// Whether the term goes on. It compares the deadline with the clock, without I/O. Once false,
    /// it stays false.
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
    /// # use lock_core::Term;
    /// # async fn schedule_jobs() {}
    /// # async fn doc(term: Term) {
    /// tokio::select! {
    ///     reason = term.lost() => println!("no longer the leader: {reason}"),
    ///     () = schedule_jobs() => {}
    /// }
    /// # }
    /// ```
    pub async fn lost(&self) -> LossReason {
        self.loss.lost().await
    }

    /// Runs `future` while the term goes on: see [`LockGuard::run`]. If `future` panics, the term
    /// ends, so that another candidate does the work.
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
    /// # use lock_core::{Candidate, Term};
    /// # async fn schedule_jobs() {}
    /// # async fn doc(candidate: Candidate, term: Term) {
    /// match term.run(schedule_jobs()).await {
    ///     Ok(()) => candidate.resign().await,
    ///     Err(error) => println!("the term has ended: {error}"),
    /// }
    /// # }
    /// ```
    pub async fn run<F: Future>(&self, future: F) -> Result<F::Output, LockError> {
        let output = run_while_held(caught(future), self.lost(), || self.loss.check()).await?;
        let output = output.unwrap_or_else(|panic| {
            self.loss.release_in_background();
            resume_unwind(panic)
        });
        self.loss.check().map(|()| output)
    }

    /// Reports progress: see [`RenewalPolicy::while_progressing`].
    pub fn checkpoint(&self) {
        self.loss.checkpoint();
    }
}
