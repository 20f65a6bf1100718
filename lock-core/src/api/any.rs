//! Acquires any one of several locks.

use std::collections::HashSet;
use std::future::poll_fn;
use std::iter::repeat;
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::task::coop::has_budget_remaining;

use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::engine::acquire::Acquirer;
use crate::policy::{
    GuardPolicy, LocalHandoff, LockOptions, RenewalPolicy, RetryPolicy, option_setters,
};
use crate::runtime::clock::Moment;
use crate::types::error::LockError;

/// How many locks are read concurrently: none before the first attempt, which is usually granted,
/// and then a few, which is enough unless nearly all locks are busy.
const FIRST_GROUPS: [usize; 2] = [1, 10];
const LATER_GROUPS: usize = 100;

/// Acquires any one of several locks, for example to give each worker a shard, an id or a signing
/// key. Created by [`Locks::any`](crate::Locks::any).
///
/// A caller tries the locks one at a time, in random order. If all are busy, it waits for all of
/// them, which costs the store as much as one waiter for each. It keeps the first grant, and
/// releases any other.
///
/// On Redis and PostgreSQL ([`batched_reads`](field@crate::Capabilities::batched_reads)), a caller
/// that finds its first lock busy reads the others, up to 100 at a time, and tries only those that
/// look free. So it finds the last free lock of 1,000 in about 13 round trips.
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # async fn consume(shard: usize) {}
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let shards = locks.any((0..16).map(|shard| ("shard", shard)));
/// let guard = shards.acquire().await?;
/// guard.run(consume(guard.index())).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct AnyLock {
    /// The locks without duplicates, each with the index of its name in the caller's list.
    locks: Vec<(usize, DistributedLock)>,
    options: LockOptions,
}

/// The guard of the lock that an [`AnyLock`] acquired. It dereferences to the [`LockGuard`].
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # async fn consume(shard: usize) {}
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let guard = locks.any(["shard:0", "shard:1"]).acquire().await?;
/// println!("this worker holds {}", guard.key());
/// guard.run(consume(guard.index())).await?;
/// # Ok(()) }
/// ```
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
#[derive(Debug)]
pub struct AnyLockGuard {
    guard: LockGuard,
    index: usize,
}

type Choice<'a> = (usize, Acquirer<'a>);

impl AnyLock {
    pub(super) fn new(locks: impl Iterator<Item = DistributedLock>, options: LockOptions) -> Self {
        let (mut keys, mut locks) = (HashSet::new(), Vec::from_iter(locks.enumerate()));
        locks.retain(|(_, lock)| keys.insert(lock.key().clone()) || lock.check().is_err());
        Self { locks, options }
    }

    option_setters!();

    fn map_options(mut self, change: impl FnOnce(LockOptions) -> LockOptions) -> Self {
        self.options = change(self.options);
        self
    }

    /// Makes at most one attempt for each lock, until one is granted or the store fails.
    ///
    /// # Errors
    ///
    /// - [`LockError::Busy`] with one of the locks, if all are busy.
    /// - [`LockError::Invalid`] if there is no name, or any name is invalid. Nothing is sent.
    /// - The other errors of [`DistributedLock::try_acquire`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a lock that it may have taken is released in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn consume(shard: usize) {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.any(["shard:0", "shard:1"]).try_acquire().await {
    ///     Ok(guard) => guard.run(consume(guard.index())).await?,
    ///     Err(error) if error.is_busy() => println!("each shard has a worker"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_acquire(&self) -> Result<AnyLockGuard, LockError> {
        self.try_in_turn(Duration::MAX).await
    }

    /// Waits for any one of the locks. Takes at most the wait and four operation timeouts.
    ///
    /// # Errors
    ///
    /// - [`LockError::TimedOut`] with one of the locks, if all were busy at the end of the wait.
    /// - [`LockError::Invalid`] as for [`try_acquire`](Self::try_acquire).
    /// - The other errors of [`DistributedLock::acquire`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, you lose your place in each queue, and any lock that it may have
    /// taken is released in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn consume(shard: usize) {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let shards = locks.any((0..16).map(|shard| ("shard", shard)));
    /// let guard = shards.acquire().await?;
    /// guard.run(consume(guard.index())).await?;
    /// # Ok(()) }
    /// ```
    pub async fn acquire(&self) -> Result<AnyLockGuard, LockError> {
        let (start, retry) = (Moment::now(), self.options.retry());
        match self
            .try_in_turn(retry.wait_limit().unwrap_or(Duration::MAX))
            .await
        {
            // If the store rejected the request, the wait below decides whether to retry.
            Err(error) if error.is_retryable() || matches!(error, LockError::Backend { .. }) => {}
            result => return result,
        }
        let (_, lock) = self.locks.first().ok_or_else(no_names)?;
        let retry = lock.store().pauses.rest_of(retry, &start, 0);
        let options = self.options.clone().with_retry(retry);
        let mut result = wait_for_first(&self.choices(&options)?).await;
        if let Err(LockError::TimedOut { waited, .. }) = &mut result {
            *waited = start.elapsed();
        }
        result
    }

    /// Tries the locks one at a time, except for those that a read shows as busy. Starts no further
    /// request after `limit`.
    async fn try_in_turn(&self, limit: Duration) -> Result<AnyLockGuard, LockError> {
        let start = Moment::now();
        let choices = self.choices(&self.options)?;
        let (_, lock) = self.locks.first().ok_or_else(no_names)?;
        let has_batched_reads = lock.store().capabilities.batched_reads;
        let mut error = no_names();
        for group in groups(&choices) {
            let candidates = if has_batched_reads && group.len() > 1 {
                without_busy(group).await
            } else {
                group.iter().collect()
            };
            for (index, acquirer) in candidates {
                if error.is_busy() && start.elapsed() >= limit {
                    break;
                }
                let index = *index;
                error = match acquirer.try_acquire().await.map(LockGuard::new) {
                    Ok(guard) => return Ok(AnyLockGuard { guard, index }),
                    Err(error) if error.is_busy() => error,
                    Err(error) => return Err(error),
                };
            }
            if start.elapsed() >= limit {
                break;
            }
        }
        Err(error)
    }

    /// Returns the locks in random order, so that callers that start together do not collide.
    fn choices<'a>(&'a self, options: &'a LockOptions) -> Result<Vec<Choice<'a>>, LockError> {
        let choices = self
            .locks
            .iter()
            .map(|(index, lock)| Ok((*index, lock.acquirer_with(options)?)));
        let mut choices = choices.collect::<Result<Vec<_>, LockError>>()?;
        fastrand::shuffle(&mut choices);
        Ok(choices)
    }
}

/// Splits `items` into groups of growing size.
fn groups<T>(mut items: &[T]) -> impl Iterator<Item = &[T]> {
    let sizes = FIRST_GROUPS.into_iter().chain(repeat(LATER_GROUPS));
    sizes.map_while(move |size| {
        let group = items.split_off(..size.min(items.len()));
        group.filter(|group| !group.is_empty())
    })
}

/// Reads the locks of `group` concurrently, and returns those that may be free.
async fn without_busy<'a, 'b>(group: &'a [Choice<'b>]) -> Vec<&'a Choice<'b>> {
    let mut reads = Vec::new();
    for choice @ (_, acquirer) in group {
        reads.push(async move { (!acquirer.looks_busy().await).then_some(choice) });
    }
    join_all(reads).await.into_iter().flatten().collect()
}

async fn wait_for_first(choices: &[Choice<'_>]) -> Result<AnyLockGuard, LockError> {
    let mut waits = FuturesUnordered::new();
    for (index, acquirer) in choices {
        waits.push(async move { (*index, yield_without_budget(pin!(acquirer.acquire())).await) });
    }
    let mut errors = Vec::new();
    while let Some((index, result)) = waits.next().await {
        let error = match result.map(LockGuard::new) {
            Ok(guard) => return Ok(AnyLockGuard { guard, index }),
            Err(error) => error,
        };
        let goes_on = error.is_retryable();
        errors.push(error);
        if !goes_on {
            break;
        }
    }
    let worst = errors
        .into_iter()
        .min_by_key(|error| (error.is_retryable(), error.is_busy()));
    Err(worst.unwrap_or_else(no_names))
}

/// Polls `future` only while the task has some of tokio's cooperative budget left.
///
/// Without a budget, tokio's timers and channels return `Pending` and defer their wake-up, which
/// `FuturesUnordered` does not see. It would poll all ready futures each time that a few of them
/// can make progress, which is quadratic. An immediate wake-up makes it yield instead.
fn yield_without_budget<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        if has_budget_remaining() {
            return future.as_mut().poll(context);
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

fn no_names() -> LockError {
    LockError::invalid("list of locks", "it is empty; give `any` at least one name")
}

impl AnyLockGuard {
    /// Returns the zero-based index of the lock's name in the list. [`LockGuard::key`] is its key.
    #[must_use]
    pub const fn index(&self) -> usize {
        self.index
    }

    /// Returns the inner guard, so that you can call its other methods that take `self`.
    pub fn into_guard(self) -> LockGuard {
        self.guard
    }

    /// Releases the lock.
    ///
    /// # Errors
    ///
    /// See [`LockGuard::release`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the release continues in the background.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn consume(shard: usize) {}
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let guard = locks.any(["shard:0", "shard:1"]).acquire().await?;
    /// guard.run(consume(guard.index())).await?;
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    pub fn release(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        self.guard.release()
    }
}

impl Deref for AnyLockGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.guard
    }
}
