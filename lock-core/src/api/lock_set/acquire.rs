//! Acquires the locks of a set.
//!
//! The caller requests several locks concurrently, but waits for only one at a time. Before it
//! waits for a lock, it releases all locks whose keys sort later. So it holds only earlier keys
//! while it waits, which prevents deadlocks.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;

use super::watch::LossWatch;
use super::{LockSet, LockSetGuard};
use crate::api::concurrent::next_batch_size;
use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::policy::{LockOptions, MIN_DELAY, ResolvedOptions, RetryCounter, RetryPolicy};
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::timer;
use crate::types::error::LockError;

/// One call that takes a set. Its time limit and its retries are for all locks together.
pub(super) struct SetAcquirer<'a> {
    set: &'a LockSet,
    /// `false` for `try_acquire`.
    waits: bool,
    start: Moment,
    retries: RetryCounter,
}

/// The locks that a call has so far, in the order of their keys.
struct Taken {
    guards: Vec<LockGuard>,
    watch: LossWatch,
    /// How often to report progress for the held locks, because waiting for the others is not a
    /// hang.
    report_interval: Option<Duration>,
    last_report: Moment,
}

/// Why one pass over the locks of a set has failed.
enum SetFailure {
    /// A lock was not granted, and its retries are used up.
    NotGranted(LockError),
    /// A lock was granted, but did not last until all others were granted too.
    Lost(LockError),
}

impl<'a> SetAcquirer<'a> {
    pub(super) fn new(set: &'a LockSet, waits: bool) -> Self {
        Self {
            set,
            waits,
            start: Moment::now(),
            retries: RetryCounter::default(),
        }
    }

    /// Acquires all locks. If one is lost before the rest are granted, a waiting caller starts
    /// over.
    pub(super) async fn acquire(self) -> Result<LockSetGuard, LockError> {
        self.set.locks.iter().try_for_each(DistributedLock::check)?;
        let mut delays = self.set.options.retry().delays();
        loop {
            let lost = match self.take_all().await {
                Ok(guard) => return Ok(guard),
                Err(SetFailure::NotGranted(error)) => return Err(error),
                Err(SetFailure::Lost(lost)) => lost,
            };
            let retry = self.retry_left();
            let may_retry = self.waits && !retry.is_single();
            let (true, Some(delay), Some(lock)) =
                (may_retry, delays.next(), self.set.locks.first())
            else {
                return Err(lost);
            };
            let delay = delay.min(retry.wait_limit().unwrap_or(Duration::MAX));
            self.retries.count_restart();
            timer::timeout(delay, pin!(lock.store().closed())).await;
        }
    }

    /// Takes the locks in order, in batches of growing size.
    ///
    /// The first batch is a single lock, which decides between callers with the same set. After a
    /// busy lock the batches start small again, because the rest of a batch is taken and released
    /// needlessly.
    async fn take_all(&self) -> Result<LockSetGuard, SetFailure> {
        let mut taken = Taken::new(&self.set.options);
        // The first attempt reports invalid options.
        let op_timeout = ResolvedOptions::new(&self.set.options)
            .map_or(Duration::ZERO, |options| options.op_timeout());
        let mut size = 1;
        loop {
            let rest = self.set.locks.get(taken.guards.len()..).unwrap_or_default();
            if rest.is_empty() {
                return taken.finish(op_timeout).await.map_err(SetFailure::Lost);
            }
            let batch = rest.get(..size).unwrap_or(rest);
            let options = self.set.options.clone().with_retry(self.retry_left());
            let is_last_try = !self.waits || batch.len() == 1 || options.retry().is_single();
            let attempts = batch.iter();
            let attempts = attempts.map(|lock| self.take(lock, &options, is_last_try));
            let sent = Moment::now();
            let answers = taken.hold_during(join_all(attempts)).await;
            let answers = answers.map_err(SetFailure::Lost)?;
            self.retries.end_wait();
            // The guards after the first error are dropped, which releases their locks.
            let mut answers = answers.into_iter();
            size = match answers.try_for_each(|answer| answer.map(|guard| taken.add(guard))) {
                Ok(()) => next_batch_size(size, sent.elapsed(), op_timeout),
                // Retry this lock alone. Its wait decides how long a rejection is retried.
                Err(LockError::Backend { .. }) if !is_last_try => 1,
                Err(error) if !is_last_try && error.is_retryable() => 1,
                Err(mut error) => {
                    if let LockError::TimedOut { waited, .. } = &mut error {
                        *waited = self.start.elapsed();
                    }
                    return Err(SetFailure::NotGranted(error));
                }
            };
        }
    }

    /// Acquires one lock. Makes only a single attempt, unless this is the last try of a waiting
    /// caller.
    async fn take(
        &self,
        lock: &DistributedLock,
        options: &LockOptions,
        is_last_try: bool,
    ) -> Result<LockGuard, LockError> {
        let acquirer = lock.acquirer_with(options)?.counting(&self.retries);
        let guard = match (self.waits, is_last_try) {
            (true, true) => acquirer.acquire().await,
            (true, false) => acquirer.try_in_batch().await,
            (false, _) => acquirer.try_acquire().await,
        };
        guard.map(|lease| LockGuard::new(lease).withheld())
    }

    /// The policy for the rest of the call.
    fn retry_left(&self) -> RetryPolicy {
        let retry = self.set.options.retry();
        let Some(lock) = self.set.locks.first() else {
            return retry;
        };
        let pauses = &lock.store().pauses;
        pauses.rest_of(retry, &self.start, self.retries.used())
    }
}

impl Taken {
    fn new(options: &LockOptions) -> Self {
        let period = options.renewal().progress_period();
        Self {
            guards: Vec::new(),
            watch: LossWatch::new(&[]),
            report_interval: period.map(|period| divide(period, 2).max(MIN_DELAY)),
            last_report: Moment::now(),
        }
    }

    fn add(&mut self, guard: LockGuard) {
        self.watch.add(&guard);
        self.guards.push(guard);
    }

    /// Runs `future` until one of the locks is lost.
    async fn hold_during<F: Future>(&mut self, future: F) -> Result<F::Output, LockError> {
        let mut future = pin!(future);
        let Some(interval) = self.report_interval else {
            return Ok(self.watch.run(future).await?);
        };
        loop {
            if self.last_report.elapsed() >= interval {
                self.report_progress();
            }
            let pause = interval.saturating_sub(self.last_report.elapsed());
            let step = pin!(self.watch.run(future.as_mut()));
            if let Some(output) = timer::timeout(pause, step).await {
                return Ok(output?);
            }
        }
    }

    fn report_progress(&mut self) {
        self.guards.iter().for_each(LockGuard::checkpoint);
        self.last_report = Moment::now();
    }

    async fn finish(mut self, op_timeout: Duration) -> Result<LockSetGuard, LockError> {
        if self.report_interval.is_some() {
            self.report_progress();
        }
        LockSetGuard::new(self.guards, op_timeout).await
    }
}
