//! Jobs that run once for each period of the calendar.
//!
//! | File | Contents |
//! |---|---|
//! | `per.rs`, `period.rs` | which period it is |
//! | `notes.rs`, `note_writer.rs` | what the store keeps about the runs of a job |
//! | `guard.rs`, `success.rs` | a run, and its end |
//! | `meter.rs` | the metrics of a job |

mod guard;
mod meter;
mod note_writer;
mod notes;
mod per;
mod period;
mod success;

use std::ops::AsyncFnOnce;
use std::sync::OnceLock;
use std::time::Duration;

pub use self::guard::PeriodGuard;
use self::meter::Meter;
use self::note_writer::NoteWriter;
use self::notes::{Found, RUNNING, USED_UP};
pub use self::notes::{JobRun, JobState};
pub use self::per::Per;
pub use self::period::Period;
use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::engine::client::Refusal;
use crate::policy::GuardPolicy;
use crate::runtime::clock::Moment;
use crate::telemetry;
use crate::types::error::LockError;

/// A job that succeeds once for each period of the calendar, on all machines together. Created by
/// [`DistributedLock::once_per`], and cheap to clone.
///
/// The job holds its lock while it runs, so it excludes all other users of that lock, and runs of
/// different periods never overlap. A success is recorded beside the lock, before that is released.
///
/// | A caller finds that | It |
/// |---|---|
/// | the period is done | returns `None` at once |
/// | the lock is busy | waits as the lock's options say, in case the job fails, but at most until half a period after the end of its own |
/// | the lock is free | runs the job |
///
/// A job runs again only if it has failed, or if its machine or the store failed before the success
/// was recorded. A store that loses its data forgets the successes too. The clocks of the machines
/// may differ by less than half a period, and all must use the same prefix. A success is remembered
/// until the end of the next period.
///
/// **Warning:** A call belongs to the period in which it starts. So do not schedule a job just
/// before the end of its period: a late start would use up the next one.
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
#[must_use = "call with or acquire"]
#[doc(alias = "cron")]
pub struct OncePer {
    lock: DistributedLock,
    when: When,
    any_result: bool,
    metric_label: Option<&'static str>,
}

#[derive(Debug, Clone)]
enum When {
    /// The period in which each call starts.
    Present(Per),
    In(Period),
}

impl DistributedLock {
    /// Makes this the lock of a job that succeeds once for each day, or another period of the
    /// calendar. Each call of the result belongs to the period of [`Period::now`].
    pub fn once_per(self, per: Per) -> OncePer {
        OncePer::new(self, When::Present(per))
    }

    /// Like [`once_per`](Self::once_per), for one certain period, such as today in another time
    /// zone.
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
            metric_label: None,
        }
    }

    /// Uses up the period before the job starts. So the job never runs twice, whether it fails or
    /// its machine dies: for a job that sends mail, for example.
    pub fn any_result(mut self) -> Self {
        self.any_result = true;
        self
    }

    /// Reports each call in the metrics `fencelock_job_*`, with this value of the label `name`. It
    /// is static, so that the number of series is bounded. Needs the feature `metrics`.
    pub fn with_metric_label(mut self, name: &'static str) -> Self {
        self.metric_label = Some(name);
        self
    }

    /// Takes the lock, unless the period is done: then the result is `None`. Besides the wait, it
    /// takes four round trips, or one if the period is done.
    ///
    /// # Errors
    ///
    /// - Those of [`DistributedLock::acquire`]. A busy lock means that the period is not done.
    /// - [`LockError::Invalid`] for a shared lock, for one with
    ///   [`keep_for`](DistributedLock::keep_for), for an unknown time zone, and if the period has
    ///   ended more than half a period ago. Also beyond the limit for [catching up](Period::at).
    /// - [`LockError::Unsupported`] if the store cannot keep a lock for any time.
    /// - [`LockError::Lost`] if the lock was lost before the job could start.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released in the background. With
    /// [`any_result`](Self::any_result), the period may be used up.
    pub async fn acquire(&self) -> Result<Option<PeriodGuard>, LockError> {
        Box::pin(self.take(true)).await
    }

    /// Like [`acquire`](Self::acquire), but makes one attempt to take the lock.
    ///
    /// # Errors
    ///
    /// As for `acquire`, with those of [`DistributedLock::try_acquire`].
    ///
    /// # Cancel safety
    ///
    /// As for `acquire`.
    pub async fn try_acquire(&self) -> Result<Option<PeriodGuard>, LockError> {
        Box::pin(self.take(false)).await
    }

    /// Runs `body` under the lock, unless the period is done: then the result is `None`. If the
    /// body returns `Ok`, the period is done. If the lock is lost, the body is dropped.
    ///
    /// If the store fails after the body, the result of the body counts, and the log warns that the
    /// job may run again.
    ///
    /// # Errors
    ///
    /// The errors of [`acquire`](Self::acquire), those of the body, and [`LockError::Lost`] if the
    /// lock was lost before the body was done.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or the body panics, the lock is released in the background. A body
    /// that has succeeded is still recorded.
    pub async fn with<T, E, F>(&self, body: F) -> Result<Option<T>, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.acquire().await?, body).await?.transpose()
    }

    /// Like [`with`](Self::with), but makes one attempt to take the lock.
    ///
    /// # Errors
    ///
    /// As for `with`, with those of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As for `with`.
    pub async fn try_with<T, E, F>(&self, body: F) -> Result<Option<T>, E>
    where
        E: From<LockError>,
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.try_acquire().await?, body).await?.transpose()
    }

    /// Like [`with`](Self::with), for an error type without `From<LockError>`. The result
    /// of the body is inside the call's own. Only `Ok` uses up the period.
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
    /// As for `with`, without those of the body.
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

    /// Like [`run`](Self::run), but makes one attempt to take the lock.
    ///
    /// # Errors
    ///
    /// As for `run`, with those of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with).
    pub async fn try_run<T, E, F>(&self, body: F) -> Result<Option<Result<T, E>>, LockError>
    where
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>,
    {
        run(self.try_acquire().await?, body).await
    }

    async fn take(&self, waits: bool) -> Result<Option<PeriodGuard>, LockError> {
        let mut meter = Meter::new(self.metric_label);
        let result = self.take_unless_done(waits, &mut meter).await;
        // If the job runs, its guard reports the outcome.
        meter.end(
            result
                .as_ref()
                .map_or_else(telemetry::outcome_of, |_| "skipped"),
        );
        result
    }

    async fn take_unless_done(
        &self,
        waits: bool,
        meter: &mut Meter,
    ) -> Result<Option<PeriodGuard>, LockError> {
        let period = self.check()?;
        let limit = self.lock.options().retry().wait_limit();
        let wait = limit.unwrap_or(Duration::MAX).min(period.time_to_start());
        let (start, lock) = (Moment::now(), self.lock.clone().with_wait(wait));
        // If the store fails here, the attempt waits for it or reports it.
        if self.is_used_up(&period).await {
            return Ok(None);
        }
        let guard = if waits {
            lock.acquire().await
        } else {
            lock.try_acquire().await
        };
        let guard = match guard {
            Err(busy) if busy.is_busy() => return self.give_up(&period, busy).await,
            guard => guard?,
        };
        // Only this reading counts: only the holder of the lock records a success.
        let mut refusal = Refusal::default();
        let found = loop {
            match guard.run(lock.find_note(USED_UP, &period, waits)).await? {
                Ok(found) => break found,
                Err(error) => {
                    let left = wait.saturating_sub(start.elapsed());
                    let left = if waits { left } else { Duration::ZERO };
                    refusal.wait_for_retry(error, left).await?;
                }
            }
        };
        match found {
            Found::Noted => {
                let _ = guard.release().await;
                Ok(None)
            }
            Found::Room(key) => self.begin(guard, period, key, meter).await.map(Some),
            Found::NoRoom if period.is_past => Err(LockError::invalid(
                "period",
                "a job can catch up on four periods that are over, until their notes end; \
                 for more, put the period into the name of the lock",
            )),
            Found::NoRoom => Err(LockError::invalid(
                "once_per",
                "the lock has the notes of too many other periods; \
                 check the clocks, and give each job its own lock",
            )),
        }
    }

    /// Checks everything that can be checked without I/O, and returns the period of this call.
    fn check(&self) -> Result<Period, LockError> {
        let lock = &self.lock;
        lock.acquirer()?;
        if lock.at_most != 1 || lock.period.is_some() {
            let advice = "use it without shared, at_most and keep_for";
            return Err(LockError::invalid("once_per", advice));
        }
        // No other note has a longer key.
        lock.note(RUNNING)?;
        lock.store().check_any_ttl(lock.key(), "once_per")?;
        let period = match &self.when {
            When::Present(per) => Period::now(*per)?,
            When::In(period) => period.clone(),
        };
        check_not_over(&period).map(|()| period)
    }

    async fn is_used_up(&self, period: &Period) -> bool {
        let found = self.lock.find_note(USED_UP, period, false).await;
        matches!(found, Ok(Found::Noted))
    }

    /// Ends a call that has found the lock `busy`. Its holder may have come after the job.
    async fn give_up(
        &self,
        period: &Period,
        busy: LockError,
    ) -> Result<Option<PeriodGuard>, LockError> {
        if self.is_used_up(period).await {
            return Ok(None);
        }
        if let Some(other) = self.lock.running_job().await.filter(|it| !it.is_of(period)) {
            telemetry::jobs::overdue(&period.to_string(), &other.period);
        }
        Err(busy)
    }

    /// Begins the run of a period that is still to do. `room` is a free key for its note.
    async fn begin(
        &self,
        guard: LockGuard,
        period: Period,
        room: &'static str,
        meter: &mut Meter,
    ) -> Result<PeriodGuard, LockError> {
        // If this process was paused for long, the note of a success may have ended.
        check_not_over(&period)?;
        let lock = self.lock.clone();
        let running = guard.run(lock.note_as_running(&period)).await?;
        if self.any_result {
            let mut note = NoteWriter::new(&lock, room, JobState::Started, &period)?;
            let written = guard
                .run(note.write(Moment::now().after(guard.remaining())))
                .await;
            // The job does not start, so it must not use up the period.
            written
                .and_then(|written| written)
                .inspect_err(|_| note.take_back())?;
        }
        // The job gets the whole time between two checkpoints.
        guard.checkpoint();
        Ok(PeriodGuard {
            running,
            guard,
            lock,
            period,
            room: (!self.any_result).then_some(room),
            meter: meter.start_run(),
            last_poll: OnceLock::new(),
        })
    }
}

fn check_not_over(period: &Period) -> Result<(), LockError> {
    if period.time_to_start().is_zero() {
        let advice = format!("{period} has ended too long ago to know whether it is done");
        return Err(LockError::invalid("period", advice));
    }
    Ok(())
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
    let result = guard.run_body(body(&guard)).await;
    Box::pin(guard.finish(!matches!(result, Ok(Ok(_))))).await?;
    result.map(Some)
}
