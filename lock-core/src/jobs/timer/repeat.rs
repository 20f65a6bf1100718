//! A repeated job that runs in the caller's task, and the options of all repeated jobs.

use std::fmt::Display;
use std::ops::AsyncFnMut;
use std::pin::pin;
use std::time::Duration;

use super::repeater::Repeater;
use crate::jobs::once::OncePer;
use crate::jobs::run::guard::PeriodGuard;
use crate::telemetry::jobs::JobLog;
use crate::types::error::LockError;

impl OncePer {
    /// Makes a [repeated](Self::spawn) job start this long after the beginning of each period, on
    /// the local clock. With [`Per::Day`](crate::Per::Day) and three hours, it starts at 03:00,
    /// even on the days on which daylight saving time begins or ends. A week begins on Monday. A
    /// start that falls into the skipped hour is delayed by an hour, and so is its latest start if
    /// necessary.
    ///
    /// The offset must be shorter than the period, and for a month shorter than 28 days.
    pub fn with_offset(mut self, offset: Duration) -> Self {
        self.start_times.offset = offset;
        self
    }

    /// Lets a [repeated](Self::spawn) job start or retry only until this long after the beginning
    /// of each period, on the local clock. Default: until the period ends. It does not interrupt a
    /// run in progress.
    ///
    /// The time must be after the [offset](Self::with_offset). It may reach into the next period,
    /// by at most half a period, and not beyond the next start. A month counts as 28 days for these
    /// limits. A late run keeps the name of its own period, and counts only for that period. A job
    /// that is deployed between the offset and the latest start of a period runs for that period.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{Locks, Per};
    /// # fn doc(locks: Locks) {
    /// const HOUR: Duration = Duration::from_secs(3600);
    /// let daily = |name: &str| locks.lock(name).once_per(Per::Day);
    /// // At 03:00, and not after 05:00.
    /// let backup = daily("backup").with_offset(3 * HOUR).with_latest_start(5 * HOUR);
    /// // At 23:00, and not after 02:00 on the next day.
    /// let report = daily("report").with_offset(23 * HOUR).with_latest_start(26 * HOUR);
    /// # }
    /// ```
    pub fn with_latest_start(mut self, latest: Duration) -> Self {
        self.start_times.latest = Some(latest);
        self
    }

    /// Delays the first start of a [repeated](Self::spawn) job in each period by a random time of
    /// at most `max`. Default: no delay.
    ///
    /// Without jitter, the replica with the lowest latency to the store runs nearly every job. The
    /// delay is also limited to half of the time that is left until the
    /// [latest start](Self::with_latest_start). Retries and single calls have no jitter.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{Locks, Per};
    /// # fn doc(locks: Locks) {
    /// let report = locks.lock("report").once_per(Per::Hour).with_jitter(Duration::from_secs(5));
    /// # }
    /// ```
    pub fn with_jitter(mut self, max: Duration) -> Self {
        self.jitter = max;
        self
    }

    /// Names a [repeated](Self::spawn) job in the log. Default: its key if
    /// [`with_key_in_logs`](crate::Locks::with_key_in_logs) allows that, or else its
    /// [metric label](Self::with_metric_label).
    pub fn with_name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Limits how often a [repeated](Self::spawn) job retries a failed body in one period. Each
    /// process counts its own runs. By default, it retries until its latest start.
    pub fn with_max_retries(mut self, retries: u32) -> Self {
        self.max_retries = retries;
        self
    }

    /// Like [`spawn`](Self::spawn), but runs the job in the caller's task, until `stop` resolves or
    /// the [`Locks`](crate::Locks) are shut down. So `body` may borrow and change variables.
    ///
    /// When `stop` resolves, the call stops waiting immediately, but lets a running body finish. It
    /// then waits up to 5 s for the success to be recorded, after which the write continues in the
    /// background. The body's error is logged with `{:#}`.
    ///
    /// **Warning:** With most bodies, this call does not compile inside `tokio::spawn`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn doc(locks: Locks, stop: impl Future) -> Result<(), LockError> {
    /// let three_hours = Duration::from_secs(3 * 3600);
    /// let nightly = locks.lock("backup").once_per(Per::Day).with_offset(three_hours);
    /// nightly.repeat(stop, async |guard| backup(guard.period().name()).await).await?;
    /// locks.shutdown().await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Only for a job that can never run:
    ///
    /// - [`LockError::Invalid`] and [`LockError::Unsupported`] as for [`acquire`](Self::acquire),
    ///   for an offset or a latest start that does not fit the period, and for a job created by
    ///   [`once_in`](crate::DistributedLock::once_in).
    /// - A permanent error, such as a wrong password, before the store has served this call. Later,
    ///   the job logs such an error and keeps retrying.
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with): a running body is dropped. Use `stop` to let it finish.
    #[doc(alias = "schedule")]
    pub async fn repeat<T, E, F>(&self, stop: impl Future, mut body: F) -> Result<(), LockError>
    where
        E: Display,
        F: AsyncFnMut(&PeriodGuard) -> Result<T, E>,
    {
        let Some(mut repeater) = Repeater::new(self, false)? else {
            return Ok(());
        };
        let mut stop = pin!(repeater.or_shutdown(stop));
        while let Some(run) = repeater.next_run(stop.as_mut()).await? {
            let body = async {
                let result = body(&run.guard).await;
                result.map(drop).map_err(|error| format!("{error:#}"))
            };
            let result = run.poll_body(pin!(body), stop.as_mut()).await;
            repeater.finish(run, result, stop.as_mut()).await;
        }
        Ok(())
    }

    /// The log of this job. A lock's name can be personal data, so the metric label is the
    /// fallback.
    pub(crate) fn log(&self) -> JobLog<'_> {
        let key = Some(self.lock.key().as_str());
        let key = key.filter(|_| self.lock.options().names_key());
        JobLog {
            name: self.name.as_deref().or(key).or(self.metric_label),
            keys: self.lock.keys_in_logs(),
        }
    }
}

#[cfg(test)]
#[cfg(all(feature = "mock", feature = "test-util"))]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use super::*;
    use crate::api::mock::NoStore;
    use crate::jobs::calendar::period::CLOCK_BEHIND;
    use crate::jobs::timer::progress::LONGEST_SLEEP;
    use crate::runtime::timer;
    use crate::{Locks, Per};

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_set_is_noticed_within_ten_seconds() {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let (locks, periods) = (Locks::from_arc(Arc::new(NoStore)), RefCell::new(Vec::new()));
        let job = locks.lock("job").once_per(Per::Day);
        timer::sleep(job.period().unwrap().remaining() + DAY / 2).await;
        let stop = async {
            for (runs, days) in [(1, 0), (2, 3), (3, 1)] {
                CLOCK_BEHIND.set(days * DAY);
                timer::sleep(LONGEST_SLEEP + Duration::from_secs(1)).await;
                assert_eq!(periods.borrow().len(), runs);
                assert_eq!(periods.borrow()[runs - 1], job.period().unwrap().name());
            }
        };
        let body = async |guard: &PeriodGuard| {
            periods.borrow_mut().push(guard.period().name().to_owned());
            Ok::<_, LockError>(())
        };
        job.repeat(stop, body).await.unwrap();
    }
}
