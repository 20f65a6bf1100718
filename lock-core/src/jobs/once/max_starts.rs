//! The limit on the starts of a job in one period.
//!
//! The holder of the job's lock reads the count, adds its own entry, and starts the body only if it
//! still has the lock after that. So the next holder sees every start, even one by a process that
//! has died. A failure can leave an entry without a run, but never a run without an entry.

use super::OncePer;
use crate::api::guard::LockGuard;
use crate::engine::client::{ReadTimeout, RejectionTimer};
use crate::jobs::calendar::period::Period;
use crate::jobs::notes::starts::{CountedStarts, StartEntry};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::types::error::LockError;

/// Redis lists at most 1000 holders of a lock, and the entries of several periods share one key.
const HIGHEST_LIMIT: u32 = 100;

impl OncePer {
    /// Starts the body at most `limit` times per period, counted across all machines. The limit
    /// must be 1 to 100. By default, there is no limit.
    ///
    /// The store counts each start before the body runs, which takes two more round trips, or three
    /// for a period of a day or more. So a run counts even if its process is killed, and a job that
    /// runs out of memory cannot restart your replicas in a loop.
    ///
    /// The replicas of a [repeated](Self::spawn) job share one backoff, which counts from the
    /// previous start. A daily job starts after about 0, 1 and 15 minutes, and then the backoff
    /// doubles. The first backoff is at most a hundredth of the period. None exceeds a tenth of the
    /// period, or half of the time until the [latest start](Self::with_latest_start).
    ///
    /// A replica whose own run has failed waits a little longer, so that another one gets the next
    /// start. Single calls do not wait for this backoff.
    ///
    /// At the limit, a call fails with [`LockError::TooManyStarts`], and the period is not done. A
    /// [repeated](Self::spawn) job logs an error, and runs again in the next period.
    /// [`JobHistory::starts`](crate::JobHistory::starts) has the count, and
    /// `fencelock jobs --reset-starts` deletes it. A repeated job notices that, or a success on
    /// another machine, within five minutes.
    ///
    /// A run is removed from the count if it ends because of the [stop
    /// signal](crate::PeriodGuard::stopped) or a [shutdown](crate::Locks::shutdown). Every other
    /// run counts, even if it loses its lock or its future is dropped. If the process or the store
    /// fails just after counting a start, that start may count although the body never ran.
    ///
    /// Each process compares the count with its own limit. A call without this option is neither
    /// counted nor limited.
    ///
    /// The store must support [shared locks](crate::DistributedLock::shared). On a quorum, and on
    /// PostgreSQL before its table is migrated, each call fails with [`LockError::Unsupported`].
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn import(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) {
    /// let daily = locks.lock("import").once_per(Per::Day).with_max_starts(3);
    /// let job = daily.spawn(async move |guard| import(guard.period().name()).await);
    /// # }
    /// ```
    pub fn with_max_starts(mut self, limit: u32) -> Self {
        self.max_starts = Some(limit);
        self
    }

    pub(super) fn check_max_starts(&self) -> Result<(), LockError> {
        match self.max_starts {
            None => Ok(()),
            Some(1..=HIGHEST_LIMIT) if self.lock.store().capabilities.shared => Ok(()),
            Some(1..=HIGHEST_LIMIT) => Err(LockError::Unsupported {
                key: self.lock.key().clone(),
                what: "a limit on the starts of a job, which needs shared locks".to_owned(),
            }),
            Some(limit) => Err(LockError::invalid(
                "max starts",
                format!("must be 1 to {HIGHEST_LIMIT}, got {limit}"),
            )),
        }
    }

    /// Reads the starts of `period` under the job's lock, if the job has a limit. Failed requests
    /// are retried for as long as the lock lasts without another renewal.
    pub(super) async fn counted_starts(
        &self,
        guard: &LockGuard,
        period: &Period,
    ) -> Result<CountedStarts, LockError> {
        if self.max_starts.is_none() {
            return Ok(CountedStarts::default());
        }
        let last_try = Moment::now().after(guard.remaining());
        let time_left = || last_try.left(&Moment::now());
        let read = async {
            let mut rejections = RejectionTimer::default();
            loop {
                match self
                    .lock
                    .read_starts(ReadTimeout::Adaptive, time_left())
                    .await
                {
                    Ok(starts) => return Ok(CountedStarts::of(period, &starts)),
                    Err(error) => rejections.wait_for_retry(error, time_left()).await?,
                }
            }
        };
        guard.run(boxed(read)).await?
    }

    /// Adds a start to the `counted` ones, with the same retries. Returns `None` if the job has no
    /// limit.
    pub(super) async fn count_start(
        &self,
        guard: &LockGuard,
        period: &Period,
        counted: CountedStarts,
    ) -> Result<Option<StartEntry>, LockError> {
        let Some(limit) = self.max_starts else {
            return Ok(None);
        };
        if counted.count >= limit {
            return Err(LockError::TooManyStarts {
                key: self.lock.key().clone(),
                period: period.to_string(),
                limit,
            });
        }
        let last_try = Moment::now().after(guard.remaining());
        let write = StartEntry::write(&self.lock, period, limit, last_try);
        let entry = guard.run(boxed(write)).await??;
        guard.check().map(|()| Some(entry))
    }
}
