//! A job with its options, and the methods that run it for a single period.

mod calls;
mod max_starts;
mod options;
mod standby;
mod take;

use std::time::Duration;

use super::calendar::per::Per;
use super::calendar::period::Period;
use super::calendar::start_window::StartTimes;
use crate::api::lock::DistributedLock;
use crate::policy::GuardPolicy;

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
///   [`LockError::Invalid`](crate::LockError::Invalid).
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
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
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
    pub(super) max_starts: Option<u32>,
    pub(super) metric_label: Option<&'static str>,
    pub(super) time_zone: Option<String>,
    pub(super) name: Option<String>,
    pub(super) start_times: StartTimes,
    pub(super) jitter: Duration,
    pub(super) max_retries: u32,
    /// See [`crate::__cli::as_standby`].
    pub(super) is_standby: bool,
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
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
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
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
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
            is_standby: false,
        }
    }
}
