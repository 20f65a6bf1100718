//! A job with its options, and the methods that run it for a single period.

mod max_starts;
mod take;

use std::ops::AsyncFnOnce;
use std::pin::pin;
use std::time::Duration;

use super::calendar::per::Per;
use super::calendar::period::Period;
use super::calendar::start_window::StartTimes;
use super::run::guard::PeriodGuard;
use crate::api::lock::DistributedLock;
use crate::policy::GuardPolicy;
use crate::runtime::boxed::boxed;
use crate::types::error::LockError;

/// A job that succeeds once per calendar period, across all machines. Created by
/// [`DistributedLock::once_per`], and cheap to clone. [`spawn`](Self::spawn) and
/// [`repeat`](Self::repeat) run it in every period, and the other methods run it for a single
/// period.
///
/// The job holds its lock while it runs, so it excludes all other users of that lock, and runs of
/// different periods never overlap. A success is recorded under a separate key before the lock is
/// released.
///
/// | If | The call |
/// |---|---|
/// | the period is done | returns `None` immediately |
/// | the lock is busy | waits according to the lock's options, in case the running job fails. It waits at most until half a period after its own period ends |
/// | the lock is free | runs the job |
///
/// A job runs again only if it has failed, or if its machine or the store failed before the success
/// was recorded. A store that loses its data also loses the recorded successes. The clocks of the
/// machines may differ by less than half a period, and all must use the same prefix. A success is
/// remembered until the end of the next period.
///
/// **Warning:** A call belongs to the period in which it starts. So do not schedule a job just
/// before the end of its period: a late start would count as the run of the next period.
///
/// # Limits
///
/// - Give the lock a [wait](DistributedLock::with_wait) as long as the job can take, so that a
///   caller can take over after a failure. A job that always fails then runs once on each waiting
///   machine, unless it has a [limit](Self::with_max_starts).
/// - If the store rejects the write that records a success, the job keeps its lock and retries for
///   up to two minutes, or for a few seconds after a stop. If that fails, it logs a warning.
/// - Keep your own record of a success if a queue can deliver a job again after the next period.
/// - Two jobs on one lock share one history, and the success of one skips the other if they have
///   the same period. With more than two period lengths on one lock, a call can fail with
///   [`LockError::Invalid`].
/// - A run takes about 25 requests, and jobs that start at the same time queue for the store. Leave
///   them enough time before their [latest start](Self::with_latest_start).
///
/// # Examples
///
/// For a single call, the equivalent attribute is `#[locked("report", once_per = "15m")]`.
///
/// ```
/// # use lock_core::{LockError, Locks, Per};
/// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
/// # async fn doc(locks: Locks) -> Result<(), LockError> {
/// let nightly = locks.lock("backup").once_per(Per::Day);
/// match nightly.with(async |guard| backup(guard.period().name()).await).await? {
///     Some(()) => println!("done"),
///     None => println!("today's backup was done before"),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "call spawn, repeat, with or acquire"]
#[doc(alias = "cron")]
pub struct OncePer {
    pub(super) lock: DistributedLock,
    pub(super) when: When,
    pub(super) any_result: bool,
    max_starts: Option<u32>,
    pub(super) metric_label: Option<&'static str>,
    pub(super) time_zone: Option<String>,
    pub(super) name: Option<String>,
    pub(super) start_times: StartTimes,
    pub(super) jitter: Duration,
    pub(super) max_retries: u32,
}

#[derive(Debug, Clone)]
pub(super) enum When {
    /// The period in which each call starts.
    Present(Per),
    In(Period),
}

impl DistributedLock {
    /// Turns this lock into a job that succeeds once per day, or per other calendar period. Each
    /// call of the returned job belongs to the period of [`Period::now`].
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn send_report() -> Result<(), LockError> { Ok(()) }
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let daily = locks.lock("report").once_per(Per::Day);
    /// if daily.with(async |_guard| send_report().await).await?.is_none() {
    ///     println!("today's report was sent already");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn once_per(self, per: Per) -> OncePer {
        OncePer::new(self, When::Present(per))
    }

    /// Like [`once_per`](Self::once_per), but for one specific period, such as today in another
    /// time zone.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per, Period};
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let today = Period::now_in(Per::Day, "Europe/Berlin")?;
    /// let job = locks.lock("backup").once_in(today);
    /// job.with(async |guard| backup(guard.period().name()).await).await?;
    /// # Ok(()) }
    /// ```
    pub fn once_in(self, period: Period) -> OncePer {
        OncePer::new(self, When::In(period))
    }
}

impl OncePer {
    fn new(lock: DistributedLock, when: When) -> Self {
        Self {
            lock: lock.with_guard(GuardPolicy::Release),
            when,
            any_result: false,
            max_starts: None,
            metric_label: None,
            time_zone: None,
            name: None,
            start_times: StartTimes::default(),
            jitter: Duration::ZERO,
            max_retries: u32::MAX,
        }
    }

    /// Marks the period as done before the job starts. The job then never runs twice, even if it
    /// fails or its machine dies. Use it for a job that sends mail, for example.
    pub fn any_result(mut self) -> Self {
        self.any_result = true;
        self
    }

    /// Computes the periods of [`once_per`](DistributedLock::once_per) in a time zone such as
    /// `Europe/Berlin` or `UTC`, instead of the system's time zone. All machines must use the same
    /// zone.
    pub fn with_time_zone(mut self, zone: impl Into<String>) -> Self {
        self.time_zone = Some(zone.into());
        self
    }

    /// Reports each call in the metrics `fencelock_job_*`, with `name` as the value of the label
    /// `name`. The value is static, so that the number of series is bounded. Requires the `metrics`
    /// feature.
    ///
    /// A [repeated](Self::spawn) job also reports `fencelock_job_due_timestamp_seconds`. The value
    /// is initially the start time in the current period. It advances when a period is done on any
    /// machine. So it is in the past while the job is overdue. That includes a new job that is
    /// deployed after its [latest start](Self::with_latest_start). With
    /// [`any_result`](Self::any_result), a period is done even if its run has failed.
    pub fn with_metric_label(mut self, name: &'static str) -> Self {
        self.metric_label = Some(name);
        self
    }

    /// Acquires the lock, or returns `None` if the period is done. Apart from waiting for the lock,
    /// this takes four round trips, or one if the period is done.
    ///
    /// # Errors
    ///
    /// - The errors of [`DistributedLock::acquire`]. A busy lock means that the period is not done.
    /// - [`LockError::Invalid`] for a shared lock, for one with
    ///   [`keep_for`](DistributedLock::keep_for), for an unknown time zone, and if the period ended
    ///   more than half a period ago. It is also returned beyond the limit for [catching
    ///   up](Period::at).
    /// - [`LockError::Unsupported`] if the store cannot keep a lock for an arbitrary duration.
    /// - [`LockError::Lost`] if the lock was lost before the job could start.
    /// - [`LockError::TooManyStarts`] at the limit of [`with_max_starts`](Self::with_max_starts).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released in the background. With
    /// [`any_result`](Self::any_result), the period may already be marked as done.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("backup").once_per(Per::Day);
    /// if let Some(guard) = nightly.acquire().await? {
    ///     guard.run(backup(guard.period().name())).await??;
    ///     guard.done().await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn acquire(&self) -> Result<Option<PeriodGuard>, LockError> {
        boxed(self.take(true)).await
    }

    /// Like [`acquire`](Self::acquire), but makes a single attempt to acquire the lock.
    ///
    /// # Errors
    ///
    /// The errors of `acquire` and of [`DistributedLock::try_acquire`].
    ///
    /// # Cancel safety
    ///
    /// As for `acquire`.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn write_report() {}
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("report").once_per(Per::Day).try_acquire().await {
    ///     Ok(Some(guard)) => {
    ///         guard.run(write_report()).await?;
    ///         guard.done().await?;
    ///     }
    ///     Ok(None) | Err(LockError::Busy { .. }) => {} // done, or running elsewhere
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_acquire(&self) -> Result<Option<PeriodGuard>, LockError> {
        boxed(self.take(false)).await
    }

    /// Runs `body` under the lock, or returns `None` if the period is done. If the body returns
    /// `Ok`, the period is done. If the lock is lost, the body is dropped.
    ///
    /// If the store fails after the body has finished, the call still returns the body's result,
    /// and logs a warning that the job may run again.
    ///
    /// # Errors
    ///
    /// The errors of [`acquire`](Self::acquire), those of the body, and [`LockError::Lost`] if the
    /// lock was lost before the body was done.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or the body panics, the lock is released in the background. If the
    /// body has already succeeded, the success is still recorded.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("backup").once_per(Per::Day);
    /// if nightly.with(async |guard| backup(guard.period().name()).await).await?.is_none() {
    ///     println!("today's backup was done before");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn with<T, E, F>(&self, body: F) -> Result<Option<T>, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.acquire().await?, body).await?.transpose()
    }

    /// Like [`with`](Self::with), but makes a single attempt to acquire the lock.
    ///
    /// # Errors
    ///
    /// The errors of `with` and of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As for `with`.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("backup").once_per(Per::Day);
    /// match nightly.try_with(async |guard| backup(guard.period().name()).await).await {
    ///     Ok(_) => println!("today's backup is done"),
    ///     Err(LockError::Busy { holder, .. }) => println!("{holder} runs the backup"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_with<T, E, F>(&self, body: F) -> Result<Option<T>, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.try_acquire().await?, body).await?.transpose()
    }

    /// Like [`with`](Self::with), for an error type without `From<LockError>`. The body's result is
    /// nested in the call's result. Only `Ok` marks the period as done.
    ///
    /// **Warning:** This differs from [`keep_for`](DistributedLock::keep_for), where `run` keeps
    /// the lock for the period even if the body returns `Err`.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn report() -> Result<u64, std::fmt::Error> { Ok(7) }
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("report").once_per(Per::Minutes15).run(async |_| report().await).await? {
    ///     Some(Ok(rows)) => println!("{rows} rows"),
    ///     Some(Err(error)) => eprintln!("the report has failed, and may run again: {error}"),
    ///     None => println!("done before"),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of `with`, except those of the body.
    ///
    /// # Cancel safety
    ///
    /// As for `with`.
    pub async fn run<T, E, F>(&self, body: F) -> Result<Option<Result<T, E>>, LockError>
    where
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.acquire().await?, body).await
    }

    /// Like [`run`](Self::run), but makes a single attempt to acquire the lock.
    ///
    /// # Errors
    ///
    /// The errors of `run` and of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with).
    ///
    /// ```
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn export() -> std::io::Result<u64> { Ok(7) }
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let nightly = locks.lock("export").once_per(Per::Day);
    /// match nightly.try_run(async |_guard| export().await).await? {
    ///     Some(Ok(rows)) => println!("exported {rows} rows"),
    ///     Some(Err(error)) => println!("the export has failed: {error}"),
    ///     None => println!("today's export was done before"),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_run<T, E, F>(&self, body: F) -> Result<Option<Result<T, E>>, LockError>
    where
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.try_acquire().await?, body).await
    }
}

async fn run<T, E, F>(
    guard: Option<PeriodGuard>,
    body: F,
) -> Result<Option<Result<T, E>>, LockError>
where
    F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
{
    let Some(guard) = guard else {
        return Ok(None);
    };
    let result = guard.run_body(pin!(body(&guard))).await;
    boxed(guard.finish(!matches!(result, Ok(Ok(_))))).await?;
    result.map(Some)
}
