//! An election candidate that runs in the background, and its handle.

use std::fmt;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, join, select};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::Election;
use super::listing::Listing;
use super::term::Term;
use crate::api::guard::LockGuard;
use crate::runtime::boxed::boxed;
use crate::types::error::{LockError, LossReason};

impl Election {
    /// Takes part in the election in a task of the current runtime, and returns its handle. An
    /// error that a retry cannot fix ends the task: see [`Candidate::stop`].
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn schedule_jobs() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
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
}

/// A candidate that takes part in an election in the background. Created by [`Election::spawn`].
///
/// Clones are handles of the same candidate. When the last one is dropped, the candidacy ends, and
/// a leader resigns in the background. So give a status endpoint an [`observer`](Self::observer)
/// instead of a clone. If the task that does the work owns the only handle, the term also ends when
/// that task fails or is aborted.
///
/// ```no_run
/// # use lock_core::{LockError, Locks};
/// # async fn schedule(count: &mut u64) {}
/// # async fn doc(locks: Locks) -> Result<(), LockError> {
/// let mut candidate = locks.election("scheduler").spawn();
/// let observer = candidate.observer(); // for a status endpoint: `observer.is_leader()`
///
/// let mut count = 0;
/// while let Some(term) = candidate.next_term().await {
///     // The work is dropped if the term ends. If the work ends first, `next_term` resigns.
///     if let Err(lost) = term.run(schedule(&mut count)).await {
///         eprintln!("{lost}");
///     }
/// }
/// candidate.stop().await
/// # }
/// ```
#[derive(Clone)]
pub struct Candidate {
    pub(super) state: watch::Sender<State>,
    task: Arc<Task>,
    /// The value of [`State::terms`] for the last term that this handle has returned.
    seen: u64,
}

/// What the candidate's task shares with its handles and observers.
#[derive(Default)]
pub(super) struct State {
    /// Whether the work gets its terms from `next_term`.
    has_work_loop: bool,
    /// Each waiting call of `next_term` has a clone. The receivers of this state cannot be counted
    /// instead, because observers wait with them too.
    work_waiters: Arc<()>,
    /// The latest term and its lock, which may be lost.
    latest: Option<(Term, LockGuard)>,
    /// The lock during the takeover delay. It is kept here so that `stop` can await its release.
    pending_guard: Option<LockGuard>,
    /// How many terms have begun. A token can repeat, if a store without a clock loses its data.
    terms: u64,
    /// How many calls of [`Term::run`] the latest term had when `next_term` last found none of them
    /// running. Zero until then.
    idle_after: u64,
    listing: Listing,
    /// How the candidacy has ended. There is no guard from then on.
    end: Option<Result<(), LockError>>,
}

impl State {
    /// The latest term and its number. The term may be lost.
    pub(super) fn latest_term(&self) -> Option<(u64, Term)> {
        let (term, _) = self.latest.as_ref()?;
        Some((self.terms, term.clone()))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.end.is_some()
    }
}

/// Ends the candidate's task when the last handle is dropped.
struct Task(Option<AbortHandle>);

/// Ends the candidacy when its task ends, including when the runtime shuts down.
struct Campaign(watch::Sender<State>);

impl Candidate {
    fn spawn(election: Election) -> Self {
        election.log().candidacy_started();
        let state = watch::Sender::new(State {
            listing: Listing::start(&election),
            ..State::default()
        });
        let campaign = Campaign(state.clone());
        let task = match Handle::try_current() {
            Ok(runtime) => Some(runtime.spawn(boxed(campaign.run(election))).abort_handle()),
            Err(_) => {
                let key = election.lock.key().clone();
                campaign.fail(&election, LockError::NoRuntime { key });
                None
            }
        };
        Self {
            state,
            task: Arc::new(Task(task)),
            seen: 0,
        }
    }

    /// Whether this candidate leads now. It compares the deadline with the clock, without I/O.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.term().is_some()
    }

    /// Whether the candidacy is over, so that this candidate never leads again. Use it in a
    /// liveness check. [`stop`](Self::stop) returns the error, if there was one.
    ///
    /// A candidate gives up if the store rejects it, for example because of a wrong password:
    /// immediately if the store has never accepted this client, and otherwise after two minutes.
    /// It always waits that long for a missing table.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.state.borrow().has_ended()
    }

    /// The term in which this candidate leads now.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        let (_, term) = self.state.borrow().latest_term()?;
        term.is_held().then(|| term.for_program())
    }

    /// Waits until this candidate leads in a term that this handle has not returned yet. Returns
    /// `None` when the candidacy has ended: [`stop`](Self::stop) then says why.
    ///
    /// If this handle has returned the current term, and its work has ended, the candidate
    /// [resigns](Self::resign) and logs a warning, so that another candidate does the work. The
    /// work has ended if a call of [`Term::run`] has returned or was dropped, none is running, and
    /// none begins within a second, or the interval of
    /// [`with_recheck`](crate::LockOptions::with_recheck).
    ///
    /// This method looks at the work when it is called. While it waits, it looks again whenever the
    /// program drops its last clone of the `Term`, as a spawned task does when it ends. So keep the
    /// `Term` between two steps, and use [`Term::lost`] to wait for its end there.
    ///
    /// After a panic in `Term::run`, the candidate takes part again only when this method is called
    /// again. Until then it is not [listed](Election::listed), and it logs an error.
    ///
    /// # Cancel safety
    ///
    /// No term is missed if the future is dropped: the next call returns it.
    ///
    /// ```no_run
    /// # use lock_core::{LockError, Locks};
    /// # async fn schedule_jobs() {}
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let mut candidate = locks.election("scheduler").spawn();
    /// while let Some(term) = candidate.next_term().await {
    ///     if let Err(lost) = term.run(schedule_jobs()).await {
    ///         eprintln!("{lost}");
    ///     }
    /// }
    /// candidate.stop().await?;
    /// # Ok(()) }
    /// ```
    pub async fn next_term(&mut self) -> Option<Term> {
        self.state.send_modify(|state| state.has_work_loop = true);
        let _waiting = Arc::clone(&self.state.borrow().work_waiters);
        let (number, term) = {
            let watching = pin!(self.watch_work());
            let next = pin!(wait_for_term(&self.state, self.seen));
            let Either::Right((next, _)) = select(watching, next).await;
            next?
        };
        self.seen = number;
        Some(term.for_program())
    }

    /// Tells the candidate's task whenever the work of the term that this handle has returned may
    /// have ended: now, and each time that the program drops its last clone of that term.
    async fn watch_work(&self) -> ! {
        let latest = self.state.borrow().latest_term();
        if let Some((number, term)) = latest.filter(|(number, _)| *number == self.seen) {
            loop {
                let unused = term.unused();
                self.state.send_modify(|state| {
                    if state.terms == number {
                        state.idle_after = term.finished_runs().unwrap_or(state.idle_after);
                    }
                });
                unused.await;
            }
        }
        pending().await
    }

    /// Ends the current term, if there is one, and waits for the release of its lock. The next
    /// candidate takes over immediately. This one takes part again after a second, or after the
    /// interval set by [`with_recheck`](crate::LockOptions::with_recheck).
    ///
    /// Takes at most one operation timeout. A release that fails is retried in the background.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the release continues in the background.
    ///
    /// ```
    /// # fn is_healthy() -> bool { true }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// # let mut candidate = locks.election("scheduler").spawn();
    /// if candidate.is_leader() && !is_healthy() {
    ///     candidate.resign().await; // another candidate takes over
    /// }
    /// # }
    /// ```
    pub async fn resign(&self) {
        release(take_guard(&self.state, None)).await;
    }

    /// Ends the candidacy for all handles, and resigns. Work in [`Term::run`] is dropped, so let it
    /// finish its current step first.
    ///
    /// # Errors
    ///
    /// The error that ended the candidacy earlier, if any: see [`Election::run`]. A
    /// [shutdown](crate::Locks::shutdown) is not an error.
    ///
    /// # Cancel safety
    ///
    /// As for [`resign`](Self::resign).
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn shutdown_signal() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let candidate = locks.election("scheduler").spawn();
    /// shutdown_signal().await;
    /// candidate.stop().await?;
    /// # Ok(()) }
    /// ```
    pub async fn stop(&self) -> Result<(), LockError> {
        let listing = take_listing(&self.state);
        let guard = take_guard(&self.state, Some(Ok(())));
        self.task.abort();
        boxed(join(release(guard), listing.leave())).await;
        self.state.borrow().end.clone().unwrap_or(Ok(()))
    }
}

impl fmt::Debug for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.state.borrow().end.clone();
        f.debug_struct("Candidate")
            .field("term", &self.term())
            .field("end", &end)
            .finish_non_exhaustive()
    }
}

impl Task {
    fn abort(&self) {
        self.0.iter().for_each(AbortHandle::abort);
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.abort();
    }
}

impl Campaign {
    async fn run(self, election: Election) {
        loop {
            let (guard, term) = match election.win().await {
                Ok(won) => won,
                Err(LockError::Closed { .. }) => {
                    return election.withdraw(take_listing(&self.0)).await;
                }
                Err(error) => return self.fail(&election, error),
            };
            if !self.keep_pending(guard) {
                return;
            }
            if let Err(reason) = election.take_over(&term).await {
                drop(self.take_pending());
                let pause = pin!(election.step_back(reason));
                election.lock.store().unless_closed(pause).await;
                continue;
            }
            if !self.begin_term(&term) {
                return;
            }
            let log = election.log().begin_term(term.token().into());
            if let Either::Right(_) =
                select(pin!(term.lost()), pin!(self.idle(&election, &term))).await
            {
                election.log().work_ended();
                drop(take_guard(&self.0, None));
            }
            let reason = term.lost().await;
            log.end(reason);
            // `resign` takes the guard first, and a panic in `Term::run` leaves it.
            let has_panicked =
                take_guard(&self.0, None).is_some() && reason == LossReason::Released;
            let lacks_work = has_panicked && self.0.borrow().has_work_loop;
            let pause = pin!(async {
                election.step_back(reason).await;
                if lacks_work && !self.is_awaited() {
                    self.wait_for_work(&election).await;
                }
            });
            election.lock.store().unless_closed(pause).await;
        }
    }

    /// Keeps `guard` until its term begins. Returns `false` if the candidacy was stopped.
    fn keep_pending(&self, guard: LockGuard) -> bool {
        let mut guard = Some(guard);
        self.0.send_modify(|state| {
            state.pending_guard = guard.take_if(|_| state.end.is_none());
        });
        guard.is_none()
    }

    fn take_pending(&self) -> Option<LockGuard> {
        let mut guard = None;
        self.0
            .send_modify(|state| guard = state.pending_guard.take());
        guard
    }

    /// Begins the term of the pending guard. Returns `false` if the candidacy was stopped.
    fn begin_term(&self, term: &Term) -> bool {
        self.0.send_if_modified(|state| {
            state.latest = state
                .pending_guard
                .take()
                .map(|guard| (term.clone(), guard));
            state.terms = state.terms.saturating_add(1);
            state.idle_after = 0;
            state.latest.is_some()
        })
    }

    /// Resolves if `next_term` has found the work of `term` ended, and no other work begins. It
    /// waits for that, because the caller may have spawned a task that has not started yet.
    async fn idle(&self, election: &Election, term: &Term) {
        let mut changes = self.0.subscribe();
        let mut checked = 0;
        loop {
            // This cannot fail, because `self` is a sender.
            let _ = changes.wait_for(|state| state.idle_after > checked).await;
            checked = self.0.borrow().idle_after;
            election.pause().await;
            if term.finished_runs() == Some(checked) {
                return;
            }
        }
    }

    /// Whether a call of [`Candidate::next_term`] is waiting.
    fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.0.borrow().work_waiters) > 1
    }

    /// Stays out of the election and its list until a task asks for the next term. A leader without
    /// work would keep the other candidates from leading.
    async fn wait_for_work(&self, election: &Election) {
        election.log().work_panicked();
        drop(take_listing(&self.0));
        while !self.is_awaited() {
            election.pause().await;
        }
        drop(replace_listing(&self.0, Listing::start(election)));
    }

    fn fail(&self, election: &Election, error: LockError) {
        election.log().candidacy_failed(&error);
        drop(take_guard(&self.0, Some(Err(error))));
    }
}

impl Drop for Campaign {
    fn drop(&mut self) {
        drop(take_guard(&self.0, Some(Ok(()))));
        drop(take_listing(&self.0));
    }
}

/// Waits for a term that is held and whose number is not `seen`, and returns both. Returns `None`
/// when the candidacy has ended.
pub(super) async fn wait_for_term(state: &watch::Sender<State>, seen: u64) -> Option<(u64, Term)> {
    let mut changes = state.subscribe();
    loop {
        let latest = match &*changes.borrow_and_update() {
            state if state.has_ended() => return None,
            state => state.latest_term(),
        };
        if let Some(next) = latest.filter(|(number, term)| *number != seen && term.is_held()) {
            return Some(next);
        }
        changes.changed().await.ok()?;
    }
}

/// Takes the guard out, and records `end` unless the candidacy has ended before. The caller drops
/// the guard, because that wakes other tasks. Only the end of the candidacy takes a pending guard.
fn take_guard(
    state: &watch::Sender<State>,
    end: Option<Result<(), LockError>>,
) -> Option<LockGuard> {
    let mut guard = None;
    state.send_modify(|state| {
        state.end = state.end.take().or(end);
        let pending = state.pending_guard.take_if(|_| state.end.is_some());
        guard = state.latest.take().map(|(_, guard)| guard).or(pending);
    });
    guard
}

fn take_listing(state: &watch::Sender<State>) -> Listing {
    replace_listing(state, Listing::default())
}

fn replace_listing(state: &watch::Sender<State>, mut listing: Listing) -> Listing {
    state.send_modify(|state| std::mem::swap(&mut state.listing, &mut listing));
    listing
}

async fn release(guard: Option<LockGuard>) {
    if let Some(guard) = guard {
        let _ = guard.give_up(LockGuard::release).await;
    }
}
