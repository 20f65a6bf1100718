//! A job that repeats itself: the timer around [`OncePer`].
//!
//! The loop reads the wall clock each time that it wakes, and sleeps only briefly. So it needs no
//! rule for a suspend, for a clock that is set, or for a run that crosses into the next period.

use std::fmt::Display;
use std::ops::AsyncFnMut;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::future::{Either, maybe_done, select};

use super::guard::PeriodGuard;
use super::meter::Meter;
use super::period::Period;
use super::{JobFailure, OncePer, When};
use crate::api::locks::SHUTDOWN_LIMIT;
use crate::policy::{MIN_DELAY, RetryPolicy};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::runtime::threads::caught;
use crate::runtime::timer;
use crate::telemetry::{self, jobs};
use crate::types::error::LockError;

/// The longest sleep between two readings of the wall clock. It is also the longest first pause
/// after a failed run, and the longest pause after an error of the store.
const LONGEST_SLEEP: Duration = Duration::from_secs(10);

const LOST: &str = "its lock was lost";

/// What this process has done in one period.
struct Progress {
    period: String,
    failures: u32,
    /// The earliest time for the next try.
    not_before: Deadline,
}

/// How one try has ended.
enum Try {
    /// The period is done, here or on another machine.
    Done,
    BodyFailed,
    NotStarted(LockError),
    /// The wall clock shows another period.
    Outdated,
    Stopped,
}

impl OncePer {
    /// Makes [`repeat`](Self::repeat) start this long after the beginning of each period, on the
    /// local clock. With [`Per::Day`](super::Per::Day) and three hours, the job starts at 03:00,
    /// also on the days on which daylight saving time begins or ends. A week begins on Monday.
    ///
    /// The offset must be shorter than the period, and for a month shorter than 28 days.
    pub fn with_offset(mut self, offset: Duration) -> Self {
        self.offset = offset;
        self
    }

    /// Limits how often [`repeat`](Self::repeat) runs a failed body again in one period. Each
    /// process counts its own runs. By default, it retries until the period ends.
    pub fn with_max_retries(mut self, retries: u32) -> Self {
        self.max_retries = retries;
        self
    }

    /// Runs `body` once in each period, on all machines together, until `stop` resolves or the
    /// [`Locks`](crate::Locks) are shut down. Call it on each replica of a service.
    ///
    /// | When | The call |
    /// |---|---|
    /// | a period begins, or its [offset](Self::with_offset) is reached | runs the body, unless the period is done. If that time has passed already, it starts at once |
    /// | the lock is busy | waits until the end of the period, whatever the lock's wait is, and runs the body if the period is not done then |
    /// | the body returns `Err` or panics, or the lock is lost | releases the lock, and [retries](Self::with_max_retries). The pause begins at a hundredth of the period, at most 10 s, and doubles up to a tenth |
    /// | the store fails | goes on trying |
    /// | a period ends without a success | leaves it out, and does not catch up |
    /// | `stop` resolves | ends a wait at once, and lets a running body finish. It waits 5 s for the record of its success, which then goes on in the background |
    ///
    /// It follows the wall clock, and notices a suspend or a new time within 10 s. Errors go to the
    /// log. With [`with_metric_label`](Self::with_metric_label), the log names the job, and the
    /// metrics count its outcomes.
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
    ///   for an offset that is too long, and for a job of
    ///   [`once_in`](crate::DistributedLock::once_in).
    /// - A permanent error, such as a wrong password, before the store has served this call.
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
        let mut period = match self.check_repeat() {
            Err(LockError::Closed { .. }) => return Ok(()),
            period => period?,
        };
        let store = self.lock.store();
        // This can be awaited again after it has resolved.
        let mut stop = pin!(maybe_done(async {
            select(pin!(stop), pin!(store.closed())).await;
        }));
        let (mut progress, mut was_served) = (Progress::new(&period), false);
        loop {
            if progress.period != period.name() {
                progress = Progress::new(&period);
            }
            let wait = period.time_to_offset(self.offset)?;
            let wait = wait.max(progress.not_before.left(&Moment::now()));
            if wait.is_zero() {
                let pause = match self.try_period(&period, stop.as_mut(), &mut body).await {
                    Try::Stopped | Try::NotStarted(LockError::Closed { .. }) => return Ok(()),
                    Try::NotStarted(error) => {
                        let is_final = !error.is_retryable() && !error.is_lost();
                        if is_final && !was_served && !store.has_accepted() {
                            return Err(error);
                        }
                        jobs::not_started(self.name_in_logs(), &period.to_string(), &error);
                        first_pause(&period)
                    }
                    Try::Outdated => Duration::ZERO,
                    Try::BodyFailed => progress.pause_after_failure(&period, self.max_retries),
                    Try::Done => {
                        was_served = true;
                        Duration::MAX
                    }
                };
                progress.not_before = Moment::now().after(pause);
            } else {
                let sleep = wait.min(period.remaining()).clamp(MIN_DELAY, LONGEST_SLEEP);
                if timer::timeout(sleep, stop.as_mut()).await.is_some() {
                    return Ok(());
                }
            }
            period = self.period()?;
        }
    }

    /// Checks everything that can be checked without I/O, and returns the present period.
    fn check_repeat(&self) -> Result<Period, LockError> {
        if let When::In(_) = self.when {
            let advice = "once_in names a single period; use once_per and with_time_zone";
            return Err(LockError::invalid("repeat", advice));
        }
        self.check()
    }

    async fn try_period<T, E, F>(
        &self,
        period: &Period,
        mut stop: Pin<&mut impl Future>,
        body: &mut F,
    ) -> Try
    where
        E: Display,
        F: AsyncFnMut(&PeriodGuard) -> Result<T, E>,
    {
        let guard = match Box::pin(self.take_until(period, stop.as_mut())).await {
            Ok(guard) => guard,
            Err(ended) => return ended,
        };
        let result = {
            let run = pin!(guard.run_body(caught(async {
                let result = body(&guard).await;
                result.map(drop).map_err(|error| error.to_string())
            })));
            // `stop` may have to tell the body to finish.
            match select(run, stop.as_mut()).await {
                Either::Left((result, _)) => result,
                Either::Right((_, run)) => run.await,
            }
        };
        let (cause, error) = match result {
            Ok(Ok(Ok(()))) => (None, LOST.to_owned()),
            Ok(Ok(Err(error))) => (Some(JobFailure::Error), error),
            Ok(Err(_)) => (Some(JobFailure::Panic), "it has panicked".to_owned()),
            Err(_) => (Some(JobFailure::Lost), LOST.to_owned()),
        };
        match cause {
            Some(cause) => Box::pin(guard.failed_with(cause)).await,
            None => {
                // After that, the success is recorded in the background.
                let out_of_time = pin!(async {
                    stop.await;
                    timer::sleep(SHUTDOWN_LIMIT).await;
                });
                match select(Box::pin(guard.finish(false)), out_of_time).await {
                    Either::Left((Ok(()), _)) => return Try::Done,
                    Either::Left((Err(_), _)) => {}
                    Either::Right(_) => return Try::Stopped,
                }
            }
        }
        jobs::failed(self.name_in_logs(), &period.to_string(), &error);
        Try::BodyFailed
    }

    /// The name of a lock can be personal data, and a metric label is not.
    fn name_in_logs(&self) -> Option<&str> {
        let key = Some(self.lock.key().as_str());
        let key = key.filter(|_| self.lock.options().names_key());
        key.or(self.metric_label)
    }

    /// Waits for the lock until the period ends, or until `stop`.
    async fn take_until(
        &self,
        period: &Period,
        stop: Pin<&mut impl Future>,
    ) -> Result<PeriodGuard, Try> {
        let mut meter = Meter::new(self.metric_label);
        let mut job = self.clone();
        if job.lock.options().retry().is_counted() {
            job.lock = job.lock.with_retry(RetryPolicy::default());
        }
        let wait = Box::pin(async {
            let taken = job.lock_unless_done(period, Some(period.remaining())).await;
            // It is no error that another machine still runs this period at its end.
            let is_covered = taken.as_ref().is_err_and(LockError::is_busy)
                && job
                    .lock
                    .running_job()
                    .await
                    .is_some_and(|it| it.is_of(period));
            if is_covered { Ok(None) } else { taken }
        });
        let is_outdated = || self.period().is_ok_and(|now| now.name() != period.name());
        // At its regular end, the wait reports why the period was left out.
        let clock_was_set = pin!(async {
            while !is_outdated() || period.remaining().is_zero() {
                timer::sleep(LONGEST_SLEEP).await;
            }
        });
        let taken = match select(stop, select(wait, clock_was_set)).await {
            Either::Left(_) => return Err(Try::Stopped),
            Either::Right((Either::Left((taken, _)), _)) => taken,
            Either::Right(_) => return Err(Try::Outdated),
        };
        // A stop does not interrupt this, because with `any_result` it uses up the period.
        let begun = match taken {
            Ok(Some(_)) if is_outdated() => return Err(Try::Outdated),
            Ok(Some((guard, room))) => self.begin(guard, period.clone(), room, &mut meter).await,
            Ok(None) => {
                meter.end("skipped");
                return Err(Try::Done);
            }
            Err(error) => Err(error),
        };
        begun.map_err(|error| {
            meter.end(telemetry::outcome_of(&error));
            Try::NotStarted(error)
        })
    }
}

impl Progress {
    fn new(period: &Period) -> Self {
        Self {
            period: period.name().to_owned(),
            failures: 0,
            not_before: Moment::now().after(Duration::ZERO),
        }
    }

    /// Counts a failed run, and returns the pause before the next one in this period.
    fn pause_after_failure(&mut self, period: &Period, max_retries: u32) -> Duration {
        let retries = self.failures;
        self.failures = retries.saturating_add(1);
        if retries >= max_retries {
            return Duration::MAX;
        }
        let pause = first_pause(period).saturating_mul(2_u32.saturating_pow(retries));
        pause.min(divide(period.length(), 10))
    }
}

fn first_pause(period: &Period) -> Duration {
    divide(period.length(), 100).min(LONGEST_SLEEP)
}

#[cfg(test)]
#[cfg(all(feature = "mock", feature = "test-util"))]
pub(super) mod tests {
    use std::cell::{Cell, RefCell};
    use std::sync::Arc;

    use super::*;
    use crate::api::mock::NoStore;
    use crate::{Locks, Per};

    thread_local! {
        /// Sets the wall clock alone. `suspend` also moves the clock of deadlines.
        pub(crate) static CLOCK_BEHIND: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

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
