//! The guard of a job that has not yet succeeded in this period.

use std::future::poll_fn;
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::select;
use tokio::task::JoinHandle;

use super::meter::Meter;
use super::stop::StopSignal;
use super::success::{Failures, RunInfo, Success};
use crate::api::guard::LockGuard;
use crate::engine::client::ReadTimeout;
use crate::engine::shutdown::{Call, InFlight};
use crate::jobs::calendar::period::Period;
use crate::jobs::history::event::{JobFailure, JobOutcome};
use crate::jobs::history::recorder::Recorder;
use crate::jobs::notes::starts::StartEntry;
use crate::jobs::notes::writer::NoteWriter;
use crate::jobs::notes::{FAILED, Found, JobState};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::types::error::{BackendError, LockError, LossReason};

/// The held lock of a job that has not yet succeeded in this period. It dereferences to the
/// [`LockGuard`].
///
/// Call [`done`](Self::done) after the job has succeeded. Dropping the guard releases the lock, and
/// leaves the period to the next caller.
///
/// ```
/// # use lock_core::{LockError, Locks, Per};
/// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// if let Some(guard) = locks.lock("backup").once_per(Per::Day).acquire().await? {
///     backup(guard.period().name()).await?;
///     guard.done().await?;
/// }
/// # Ok(()) }
/// ```
#[must_use = "dropping the guard releases the lock, and the period is not done"]
#[clippy::has_significant_drop]
#[derive(Debug)]
pub struct PeriodGuard {
    /// The `running` marker. It is released before the lock, so that the next holder can acquire
    /// the marker.
    pub(crate) running: Option<LockGuard>,
    pub(crate) guard: LockGuard,
    pub(crate) run: Arc<RunInfo>,
    /// The free key for the note of the success. `None` if the period is already marked as done.
    pub(crate) room: Option<&'static str>,
    /// The entry that counts this run, if the job has a limit on its starts.
    pub(crate) start: Option<StartEntry>,
    pub(crate) stop: StopSignal,
    pub(crate) meter: Meter,
    pub(crate) recorder: Recorder,
    /// Delays a shutdown between the end of the body and the start of [`Success`].
    pub(crate) last_poll: OnceLock<Call<Arc<InFlight>>>,
}

/// The future of [`PeriodGuard::done`] before its first poll. Its drop records the success too.
struct Succeeded(Option<PeriodGuard>);

impl PeriodGuard {
    /// The period for which the job runs, even if that period has ended since.
    #[must_use]
    pub fn period(&self) -> &Period {
        &self.run.period
    }

    /// Waits until the job is being stopped, and returns [`LockError::Stopped`] for the body to
    /// return. The signal comes from [`Locks::stop`](crate::Locks::stop), from
    /// [`JobHandle::stop`](crate::JobHandle::stop), or from the `stop` of
    /// [`repeat`](crate::OncePer::repeat). The lock stays held until the body ends.
    ///
    /// A body that has seen the signal is [cancelled](JobFailure::Cancelled), even if it returns
    /// `Ok`. Its [start](crate::OncePer::with_max_starts) is not counted, and another replica can
    /// run the period, unless [`any_result`](crate::OncePer::any_result) has marked it as done. So
    /// a body that finishes its work despite a stop must not look at the signal. An explicit call
    /// of [`done`](Self::done) always records a success.
    ///
    /// `Locks::stop` sends the signal to the guard of a single call too. So does a
    /// [shutdown](crate::Locks::shutdown), which releases the lock and drops the body without
    /// waiting for it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect. The body has seen the signal only if the future resolves.
    ///
    /// ```
    /// # use lock_core::{Locks, Per};
    /// # async fn export() -> std::io::Result<()> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) {
    /// let job = locks.lock("export").once_per(Per::Day).spawn(async move |guard| {
    ///     tokio::select! {
    ///         result = export() => result,
    ///         error = guard.stopped() => Err(error)?,
    ///     }
    /// });
    /// # }
    /// ```
    pub async fn stopped(&self) -> LockError {
        let stopping = self.run.lock.store().workload.stopping.closed();
        select(pin!(self.stop.sent()), pin!(stopping)).await;
        self.report_stop()
    }

    /// Like [`stopped`](Self::stopped), but returns immediately. Call it between the steps of a job
    /// that must not be interrupted within a step.
    ///
    /// # Errors
    ///
    /// [`LockError::Stopped`] if the job is being stopped. The body has then seen the signal.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # async fn export(table: &str) -> Result<(), LockError> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let daily = locks.lock("backup").once_per(lock_core::Per::Day);
    /// # let guard = daily.acquire().await?.unwrap();
    /// for table in ["orders", "customers"] {
    ///     guard.check_stop()?;
    ///     export(table).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub fn check_stop(&self) -> Result<(), LockError> {
        if self.stop.is_sent() || self.run.lock.store().workload.stopping.is_closed() {
            return Err(self.report_stop());
        }
        Ok(())
    }

    fn report_stop(&self) -> LockError {
        self.stop.mark_as_seen();
        let key = self.key().clone();
        LockError::Stopped { key }
    }

    /// Records the success, and then releases the lock. If the store fails, the call retries for as
    /// long as the lock lasts, and renews the lock for up to two minutes. A release that fails is
    /// retried in the background.
    ///
    /// # Errors
    ///
    /// - [`LockError::Lost`] if the lock was lost, so another run may have overlapped. If only the
    ///   release reveals the loss, the success is recorded anyway.
    /// - The errors of [`acquire`](crate::DistributedLock::acquire), if the store failed. The
    ///   success may not be recorded then, so the job may run again.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the call continues in the background. A
    /// [shutdown](crate::Locks::shutdown) waits for it, and so does the shutdown of the runtime.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let daily = locks.lock("backup").once_per(lock_core::Per::Day);
    /// # let guard = daily.acquire().await?.unwrap();
    /// // After an error, the guard is dropped, and the period stays open.
    /// backup(guard.period().name()).await?;
    /// guard.done().await?;
    /// # Ok(()) }
    /// ```
    pub fn done(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        self.record_success().map(|recorded| {
            let mut failures = recorded?;
            let error = failures.loss.take().or_else(|| failures.unrecorded.take());
            error.map_or(Ok(()), Err)
        })
    }

    /// Like [`done`](Self::done), but fails only if the lock is already known to be lost. The run
    /// is then no success.
    pub(crate) fn record_success(
        self,
    ) -> impl Future<Output = Result<Failures, LockError>> + Send + use<> {
        Succeeded(Some(self)).record()
    }

    /// Releases the lock, and leaves the period to the next caller. It first records the failure
    /// for [`job_runs`](crate::DistributedLock::job_runs), if the store accepts the write. It does
    /// so even if the lock was lost.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released in the background, and the failure may not be
    /// recorded.
    ///
    /// ```
    /// # use lock_core::LockError;
    /// # async fn backup(day: &str) -> Result<(), LockError> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let daily = locks.lock("backup").once_per(lock_core::Per::Day);
    /// # let guard = daily.acquire().await?.unwrap();
    /// match backup(guard.period().name()).await {
    ///     Ok(()) => guard.done().await?,
    ///     Err(_) => guard.failed().await,
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn failed(self) {
        let cause = match self.stop.was_seen() {
            true => JobFailure::Cancelled,
            false => JobFailure::Error,
        };
        self.failed_with(cause).await;
    }

    /// Like [`failed`](Self::failed), with a cause for the job's
    /// [history](crate::DistributedLock::job_history). If the lock is lost, the loss is recorded
    /// as the cause instead. If the run is [cancelled](JobFailure::Cancelled), its
    /// [start](crate::OncePer::with_max_starts) is not counted.
    ///
    /// # Cancel safety
    ///
    /// As for `failed`.
    ///
    /// ```
    /// # use lock_core::{JobFailure, LockError};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
    /// # let daily = locks.lock("backup").once_per(lock_core::Per::Day);
    /// # let guard = daily.acquire().await?.unwrap();
    /// # let status = std::process::ExitStatus::default();
    /// match status.code() {
    ///     Some(0) => guard.done().await?,
    ///     Some(code) => guard.failed_with(JobFailure::ExitCode(code)).await,
    ///     None => guard.failed().await,
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn failed_with(self, cause: JobFailure) {
        self.record_failure(cause, false).await;
    }

    /// See [`crate::__cli::use_up_period`].
    pub(crate) async fn use_up_period(&mut self) -> Result<(), LockError> {
        let Some(key) = self.room.take() else {
            return Ok(());
        };
        let mut note = NoteWriter::new(&self.run.lock, key, JobState::Started, &self.run.period)?;
        let last_try = Moment::now().after(self.guard.remaining());
        self.guard.run(note.write(last_try)).await?
    }

    /// Like `failed_with`. If the job `was_stopped`, its start is not counted, whatever the cause.
    pub(crate) async fn record_failure(mut self, cause: JobFailure, was_stopped: bool) {
        self.last_poll.take();
        let cause = self.recorder.loss_or(cause);
        self.recorder.end(JobOutcome::Failed(cause));
        self.meter.end(match cause {
            JobFailure::Cancelled if self.stop.was_seen() => "cancelled",
            _ if self.guard.is_held() => "failed",
            _ => "lost",
        });
        // Remove the start before releasing the lock, so that the next holder does not count it.
        if let Some(start) = self.start.take()
            && (was_stopped || cause == JobFailure::Cancelled)
        {
            start.give_back().await;
        }
        let lock = &self.run.lock;
        let period = &self.run.period;
        if let Ok(Found::Room(key)) = lock
            .find_note(FAILED, period, ReadTimeout::Usual, Duration::ZERO)
            .await
            && let Ok(mut note) = NoteWriter::new(lock, key, JobState::Failed, period)
        {
            let _ = note.write(Moment::now().after(Duration::ZERO)).await;
        }
        if let Some(running) = self.running {
            let _ = running.release().await;
        }
        if cause == JobFailure::Lost {
            let _ = self.guard.release().await;
        } else {
            let _ = self.guard.give_up(LockGuard::release).await;
        }
    }

    /// Runs the job's body until it is done, the lock is lost, or a shutdown begins.
    pub(crate) async fn run_body<F: Future>(
        &self,
        body: Pin<&mut F>,
    ) -> Result<F::Output, LockError> {
        let mut body = pin!(self.run_until_lost(body));
        poll_fn(|context| {
            let Some(poll) = Call::begin(Arc::clone(&self.run.lock.store().workload.job_polls))
            else {
                return Poll::Ready(Err(LockError::lost(self.key(), LossReason::ShutDown)));
            };
            let polled = body.as_mut().poll(context);
            if polled.is_ready() {
                drop(self.last_poll.set(poll));
            }
            polled
        })
        .await
    }

    /// Records the outcome and releases the lock. It fails only if the body has returned `Ok`,
    /// but has lost its lock or has seen the stop signal: see [`LockGuard::finish`].
    pub(crate) async fn finish(self, has_failed: bool) -> Result<(), LockError> {
        let mut completed = self.check();
        if self.stop.was_seen() {
            completed = completed.and_then(|()| self.check_stop());
        }
        if has_failed || completed.is_err() {
            self.failed().await;
            return if has_failed { Ok(()) } else { completed };
        }
        self.record_success().await?.loss.take().map_or(Ok(()), Err)
    }

    /// Records the success in a task, because after a `select!` the caller may neither poll nor
    /// drop its future.
    fn spawn_success(self) -> Result<JoinHandle<Failures>, LockError> {
        let schedule = self.run.lock.context.schedule(self.key())?;
        let (success, mut recorder) = self.into_success()?;
        let task = schedule
            .runtime()
            .spawn(boxed(schedule.spawner().task(success)));
        recorder.end(JobOutcome::Done);
        Ok(task)
    }

    /// Closes the leases, and returns the remaining work. The caller must start the `Success`
    /// first, so that the history does not delay it on a store that serves one request at a time.
    fn into_success(mut self) -> Result<(Success, Recorder), LockError> {
        let note = self
            .room
            .map(|key| NoteWriter::new(&self.run.lock, key, JobState::Done, &self.run.period));
        let (note, lease) = (note.transpose()?, self.guard.lease());
        let lock = lease.close_for_later().map_err(|reason| {
            self.meter.end("lost");
            LockError::lost(lease.key(), reason)
        })?;
        let success = Success {
            run: self.run,
            running: self
                .running
                .and_then(|it| it.lease().close_for_later().ok()),
            meter: self.meter,
            note,
            lock,
            _work: self.guard.take_work(),
        };
        Ok((success, self.recorder))
    }
}

impl Succeeded {
    async fn record(mut self) -> Result<Failures, LockError> {
        let Some(guard) = self.0.take() else {
            unreachable!("only this call and the drop take the guard");
        };
        let run = Arc::clone(&guard.run);
        let task = match guard.spawn_success() {
            Ok(task) => task,
            Err(lost) if lost.is_lost() => return Err(lost),
            Err(error) => return Ok(Failures::unrecorded(run, error)),
        };
        Ok(task.await.unwrap_or_else(|_| {
            let error = BackendError::unknown("the task that records the success has ended");
            let error = LockError::from_backend(run.lock.key(), error);
            Failures::unrecorded(run, error)
        }))
    }
}

impl Drop for Succeeded {
    fn drop(&mut self) {
        let Some(guard) = self.0.take() else {
            return;
        };
        let lease = guard.lease();
        let run = Arc::clone(&guard.run);
        match guard.into_success() {
            Ok((success, mut recorder)) => {
                lease.spawner().spawn(success);
                recorder.end(JobOutcome::Done);
            }
            Err(error) => drop(Failures::unrecorded(run, error)),
        }
    }
}

impl Deref for PeriodGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.guard
    }
}
