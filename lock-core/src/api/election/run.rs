//! A candidate that competes in the caller's task, and calls a closure in each of its terms.

use std::ops::AsyncFnOnce;
use std::pin::pin;

use futures_util::future::join;

use super::Election;
use super::listing::Listing;
use super::term::Term;
use crate::api::body::run_while_held;
use crate::runtime::boxed::boxed;
use crate::types::error::{LockError, LossReason};

impl Election {
    /// Takes part in the election, without a time limit. Calls `lead` each time that this candidate
    /// becomes the leader. When `lead` returns, the leader resigns, the next candidate takes over
    /// immediately, and the call returns the output.
    ///
    /// If the leadership is lost, `lead` is dropped at its current await point, before the lease
    /// expires. The candidate then waits for its next term. It also does so if `lead` returns after
    /// a loss.
    ///
    /// `lead` is an async closure, and is cloned for each term: it can use variables by reference,
    /// and move values that can be cloned. For work with `&mut` state, use [`spawn`](Self::spawn).
    ///
    /// A task that `lead` starts with `tokio::spawn` keeps running after the term ends. Spawn it on
    /// a `JoinSet` inside `lead`, which aborts its tasks when it is dropped.
    ///
    /// A process can be paused between any two instructions, and write after its term has ended.
    /// Send the [token](Term::token) of the term with each write, and make the resource reject
    /// smaller ones.
    ///
    /// # Errors
    ///
    /// - [`LockError::Unsupported`] if the store has no fencing tokens.
    /// - [`LockError::Invalid`] for an invalid [takeover delay](Self::with_takeover_delay) or
    ///   [standby interval](Self::with_standby_interval).
    /// - [`LockError::Lost`] if `lead` has returned, and the resignation reveals that the
    ///   leadership was lost before. The candidate does not lead again.
    /// - [`LockError::Closed`] at the end of a [stop](crate::Locks::stop), or after a shutdown.
    /// - Other errors that a retry cannot fix: see
    ///   [`try_acquire`](crate::DistributedLock::try_acquire) and [`LockError::is_retryable`]. If
    ///   the store has accepted this client before, a rejection such as a wrong password is
    ///   returned only after two minutes. So is a missing table.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `lead` is dropped, and a leader resigns in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn schedule_jobs(token: lock_core::FencingToken) {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// locks.election("scheduler").run(async |term| {
    ///     schedule_jobs(term.token()).await; // dropped if the leadership is lost
    /// }).await?;
    /// # Ok(()) }
    /// ```
    pub async fn run<T, F>(&self, lead: F) -> Result<T, LockError>
    where
        F: Clone + AsyncFnOnce(Term) -> T,
    {
        self.log().candidacy_started();
        let listing = Listing::start(self);
        loop {
            let (guard, term) = match self.win().await {
                Err(closed @ LockError::Closed { .. }) => {
                    self.withdraw(listing).await;
                    return Err(closed);
                }
                won => won?,
            };
            if let Err(reason) = self.take_over(&term).await {
                drop(guard);
                self.step_back(reason).await;
                continue;
            }
            let lead = lead.clone();
            let log = self.log().begin_term(term.token().into());
            // A graceful stop does not wait for this closure, which may never end.
            let ended = run_while_held(pin!(lead(term)), guard.lost(), || guard.check()).await;
            // After a shutdown there is no next term, so the output is returned.
            let is_final = matches!(guard.lease().check(), Ok(_) | Err(LossReason::ShutDown));
            match ended {
                Ok(output) if is_final => {
                    let (released, ()) = boxed(join(guard.release(), listing.leave())).await;
                    return match released {
                        Err(lost @ LockError::Lost { reason, .. })
                            if reason != LossReason::ShutDown =>
                        {
                            Err(lost)
                        }
                        // A failed release is retried in the background.
                        _ => Ok(output),
                    };
                }
                _ => {
                    let reason = guard.lost().await;
                    drop(guard);
                    log.end(reason);
                    self.step_back(reason).await;
                }
            }
        }
    }
}
