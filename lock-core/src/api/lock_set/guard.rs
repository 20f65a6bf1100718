//! The guard of several locks.

use std::future::pending;
use std::pin::{Pin, pin};
use std::time::Duration;

use super::watch::LossWatch;
use crate::api::body::{Held, InBody, OwnedBody};
use crate::api::concurrent::join_in_batches;
use crate::api::guard::{LockGuard, after_work};
use crate::types::error::{LockError, LossReason};

/// The guard of several locks. When one of them is lost, all of them count as lost.
///
/// Dropping the guard releases the locks in the background, as for a [`LockGuard`].
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # async fn transfer(from: u32, to: u32) {}
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let guard = locks.all([("account", 1), ("account", 2)]).acquire().await?;
/// guard.run(transfer(1, 2)).await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
#[must_use = "dropping the guard releases the locks: keep it, as in `let guard = ..`. \
              `let _ = ..` drops it immediately"]
#[clippy::has_significant_drop]
#[derive(Debug)]
pub struct LockSetGuard {
    guards: Vec<LockGuard>,
    op_timeout: Duration,
}

impl LockSetGuard {
    /// Makes sure that each lock has the minimum validity, and applies the policy of a drop.
    pub(super) async fn new(
        guards: Vec<LockGuard>,
        op_timeout: Duration,
    ) -> Result<Self, LockError> {
        // Only the validity afterwards counts, so errors are ignored.
        join_in_batches(guards.iter().map(LockGuard::refresh).collect(), op_timeout).await;
        guards.iter().try_for_each(LockGuard::check_validity)?;
        let guards = guards.into_iter().map(LockGuard::received).collect();
        Ok(Self { guards, op_timeout })
    }

    /// The guards of the individual locks, in the order of their keys. Each has a key and a fencing
    /// token of its own.
    pub fn guards(&self) -> &[LockGuard] {
        &self.guards
    }

    /// Whether all locks are still held: see [`LockGuard::is_held`]. Once false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.check().is_ok()
    }

    /// Like [`is_held`](Self::is_held), for use with `?`.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] with the lock that was lost, and the reason.
    pub fn check(&self) -> Result<(), LockError> {
        let held = self.guards.iter().try_for_each(LockGuard::check);
        // One error tells the holder about the whole set.
        held.inspect_err(|_| {
            self.guards
                .iter()
                .for_each(|guard| guard.lease().waive_notice())
        })
    }

    /// Returns how long all locks remain held without a renewal, or zero if one of them is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        let remaining = self.guards.iter().map(LockGuard::remaining);
        remaining.min().unwrap_or(Duration::MAX)
    }

    /// Resolves with the reason when one of the locks is lost, at the latest at its deadline.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// ```
    /// # async fn transfer(from: u32, to: u32) {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// # let guard = locks.all(["orders", "stock"]).acquire().await.unwrap();
    /// tokio::select! {
    ///     reason = guard.lost() => println!("a lock is lost: {reason}"),
    ///     () = transfer(1, 2) => {}
    /// }
    /// # }
    /// ```
    pub async fn lost(&self) -> LossReason {
        let mut watch = LossWatch::new(&self.guards);
        let Err(loss) = watch.run(pending::<!>()).await;
        loss.reason
    }

    /// Reports progress for all locks: see [`LockGuard::checkpoint`].
    pub fn checkpoint(&self) {
        self.guards.iter().for_each(LockGuard::checkpoint);
    }

    /// Runs `future` while all locks are held: see [`LockGuard::run`].
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if one of the locks was lost before `future` was done. In that case
    ///   `future` is dropped at its current await point.
    /// - [`LockError::Closed`] if a [stop](crate::Locks::stop) refuses the work. In that case
    ///   `future` is never polled.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `future`.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn transfer(from: u32, to: u32) {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let guard = locks.all([("account", 1), ("account", 2)]).acquire().await?;
    /// // The transfer is cancelled if either lock is lost.
    /// guard.run(transfer(1, 2)).await?;
    /// # Ok(()) }
    /// ```
    pub fn run<F: Future>(&self, future: F) -> impl Future<Output = Result<F::Output, LockError>> {
        let first = self.guards.first();
        let work = first.and_then(LockGuard::count_work);
        let refused = first.filter(|_| work.is_none());
        let loss = async move {
            if let Some(first) = refused {
                return first.refusal();
            }
            let never = pin!(pending::<!>());
            let Err(loss) = LossWatch::new(&self.guards).run(never).await;
            loss.into()
        };
        OwnedBody {
            body: Some(future),
            loss,
            held: self,
            work,
        }
    }

    /// See [`LockGuard::begin_work`].
    pub(crate) fn begin_work(&self) -> Result<(), LockError> {
        let begun = self.guards.first().map_or(Ok(()), LockGuard::begin_work);
        begun.inspect_err(|_| {
            for guard in &self.guards {
                guard.lease().release_in_background();
            }
        })
    }

    pub(crate) async fn run_until_lost<F: Future>(
        &self,
        future: Pin<&mut F>,
    ) -> Result<F::Output, LockError> {
        Ok(LossWatch::new(&self.guards)
            .run(InBody::run(future))
            .await?)
    }

    /// Releases the locks in batches of 100 to 1,000, and waits for the responses. Takes at most
    /// one operation timeout for each batch. After an error, the other locks are released in the
    /// background.
    ///
    /// # Errors
    ///
    /// As for [`LockGuard::release`]. If there are several errors, a loss is returned first.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the release continues in the background.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let guard = locks.all(["orders", "stock"]).acquire().await?;
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    pub fn release(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let held = self.check();
        let released = self.guards.into_iter().map(LockGuard::release);
        let released = join_in_batches(released.collect(), self.op_timeout);
        async move {
            match worst(released.await) {
                // The lost lock may be in a batch that was not awaited.
                Err(error) if !error.is_lost() => held.and(Err(error)),
                result => result,
            }
        }
    }

    /// Keeps all locks until `period` after they were granted: see [`LockGuard::keep_for`]. If one
    /// of them is known to be lost, none is kept. After an error, the call continues in the
    /// background for the locks of later batches.
    ///
    /// # Errors
    ///
    /// As for [`LockGuard::keep_for`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the call continues in the background.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{LockError, Locks};
    /// # async fn write_report() {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let guard = locks.all(["report:sales", "report:stock"]).try_acquire().await?;
    /// guard.run(write_report()).await?;
    /// guard.keep_for(Duration::from_hours(1)).await?;
    /// # Ok(()) }
    /// ```
    pub fn keep_for(
        self,
        period: Duration,
    ) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let kept = self.check().map(|()| self.keep_each(period));
        async move { worst(kept?.await) }
    }

    /// Creates all calls up front, so that they continue if the future is dropped.
    fn keep_each(
        self,
        period: Duration,
    ) -> impl Future<Output = Vec<Result<(), LockError>>> + Send + use<> {
        let kept = self.guards.into_iter().map(|guard| guard.keep_for(period));
        join_in_batches(kept.collect(), self.op_timeout)
    }

    /// See [`LockGuard::finish`]. If a lock is lost, the others are not kept.
    pub(crate) async fn finish(
        mut self,
        failed: bool,
        period: Option<Duration>,
    ) -> Result<(), LockError> {
        let _work = self.guards.first_mut().and_then(LockGuard::take_work);
        if failed {
            let give_up = |guard: LockGuard| guard.give_up(LockGuard::release_by_policy);
            let released = self.guards.into_iter().map(give_up);
            join_in_batches(released.collect(), self.op_timeout).await;
            return Ok(());
        }
        if let Err(lost) = self.check() {
            self.release_by_policy().await;
            return Err(lost);
        }
        let ended = match period {
            Some(period) => self.keep_each(period).await,
            None => self.release_by_policy().await,
        };
        let mut ended = ended.into_iter();
        ended.try_for_each(|ended| after_work(ended, period))
    }

    async fn release_by_policy(self) -> Vec<Result<(), LockError>> {
        let released = self.guards.into_iter().map(LockGuard::release_by_policy);
        join_in_batches(released.collect(), self.op_timeout).await
    }
}

/// Returns a loss if there is one, and otherwise the first error.
fn worst(results: Vec<Result<(), LockError>>) -> Result<(), LockError> {
    let errors = results.into_iter().filter_map(Result::err);
    errors
        .min_by_key(|error| !error.is_lost())
        .map_or(Ok(()), Err)
}

impl Held for LockSetGuard {
    fn check_held(&self) -> Result<(), LockError> {
        self.check()
    }
}
