//! The scheduling loop of a repeated job.
//!
//! The loop reads the wall clock each time that it wakes, and sleeps only briefly. So it needs no
//! special case for a system suspend, a clock change, or a run that crosses into the next period.
//!
//! The loop does not call the job's body. `repeat` and `spawn` each do that themselves, because
//! they need different trait bounds for the body.

use std::mem::replace;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, maybe_done, select};

use super::body::{LOST, Run, RunResult};
use super::due_time::DueTime;
use super::early_read::EarlyRead;
use super::gap::log_gap;
use super::progress::{LONGEST_SLEEP, Progress};
use super::unsettled::Unsettled;
use crate::api::locks::SHUTDOWN_LIMIT;
use crate::engine::client::ReadTimeout;
use crate::engine::shutdown::Call;
use crate::jobs::calendar::period::Period;
use crate::jobs::calendar::start_window::StartWindow;
use crate::jobs::history::event::JobFailure;
use crate::jobs::notes::starts::CountedStarts;
use crate::jobs::notes::{Found, USED_UP, USUALLY_USED_UP};
use crate::jobs::once::{OncePer, When};
use crate::jobs::run::meter::Meter;
use crate::policy::{MIN_DELAY, RetryPolicy};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::LockError;

/// The state of a repeated job. Each `stop` is the future of [`or_shutdown`](Self::or_shutdown).
pub(super) struct Repeater {
    job: OncePer,
    created: Moment,
    /// Whether `drain` waits for the runs.
    is_spawned: bool,
    was_served: bool,
    early_read: EarlyRead,
    /// Whether the job has run in this process. Its first run looks for a gap in the history, and
    /// [`Unsettled`] reports the periods that are missed later.
    has_run: bool,
    progress: Progress,
    unsettled: Unsettled,
}

/// Why an attempt did not lead to a run.
enum NoRun {
    Done,
    /// Another machine still runs the job when the window closes.
    RunsElsewhere,
    /// The next start is due after this time.
    Backoff(CountedStarts, Duration),
    AtLimit(CountedStarts, LockError),
    Failed(LockError),
    /// The wall clock has left the window.
    Outdated,
    Stopped,
}

impl Repeater {
    /// Checks everything that can be checked without I/O. Returns `None` after a shutdown.
    pub(super) fn new(job: &OncePer, is_spawned: bool) -> Result<Option<Self>, LockError> {
        DueTime::register(job);
        if let When::In(_) = job.when {
            let advice = "once_in names a single period; use once_per and with_time_zone";
            return Err(LockError::invalid("repeat", advice));
        }
        let window = match job.check() {
            Err(LockError::Closed { .. }) => return Ok(None),
            period => job.start_times.window(period?)?,
        };
        let mut job = job.clone();
        if job.lock.options().retry().is_counted() {
            job.lock = job.lock.with_retry(RetryPolicy::default());
        }
        let early_read = EarlyRead::default();
        if is_spawned && !window.is_open() {
            early_read.start(&job);
        }
        Ok(Some(Self {
            job,
            created: Moment::now(),
            is_spawned,
            was_served: false,
            early_read,
            has_run: false,
            progress: Progress::new(window.period),
            unsettled: Unsettled::default(),
        }))
    }

    /// Resolves with `stop`, `Locks::stop` or a shutdown, and can be awaited again after that.
    pub(super) fn or_shutdown<S: Future>(&self, stop: S) -> impl Future<Output = ()> + use<S> {
        let store = Arc::clone(&self.job.lock.context.store);
        maybe_done(async move {
            select(pin!(stop), pin!(store.workload.stopping.closed())).await;
        })
    }

    /// Waits until the body must run. Returns `None` after `stop`.
    pub(super) async fn next_run(
        &mut self,
        mut stop: Pin<&mut impl Future>,
    ) -> Result<Option<Run>, LockError> {
        loop {
            let (window, now) = (self.window()?, Moment::now());
            if self.progress.period.name() != window.period.name() {
                self.leave_period();
                // A long run or a suspend has spanned whole periods. Only the last is logged.
                if let Ok(previous) = window.period.bounds.previous()
                    && previous.end > self.progress.period.bounds.end
                {
                    let period = window.period.clone().with_bounds(previous);
                    self.unsettled.add_unknown(&self.job, period, None);
                }
                self.progress = Progress::new(window.period.clone());
            }
            let due = self.progress.time_until_due(&window, self.job.jitter, &now);
            let mut wait = due.min(window.closes.left(&now));
            if window.closes.left(&now).is_zero() {
                self.leave_period();
                wait = window.period.remaining().max(MIN_DELAY);
            }
            if !wait.is_zero() {
                match select(stop.as_mut(), Box::pin(self.idle(wait))).await {
                    Either::Left(_) => break,
                    Either::Right(_) => continue,
                }
            }
            match Box::pin(self.take(&window, stop.as_mut())).await {
                Ok(run) => {
                    if !replace(&mut self.has_run, true) {
                        log_gap(&self.job, &window.period);
                    }
                    self.progress.last_error = None;
                    return Ok(Some(run));
                }
                Err(NoRun::Stopped | NoRun::Failed(LockError::Closed { .. })) => break,
                Err(NoRun::Backoff(starts, time)) => {
                    self.progress.last_error = None;
                    self.progress.pause_for_starts(starts, time);
                }
                Err(NoRun::AtLimit(starts, error)) => {
                    if !replace(&mut self.progress.has_reached_limit, true)
                        && let Some(limit) = self.job.max_starts
                    {
                        self.job
                            .log()
                            .out_of_starts(&window.period.to_string(), limit);
                        Meter::new(self.job.metric_label).end(telemetry::outcome_of(&error));
                    }
                    self.progress.last_error = Some(error);
                    self.progress.pause_for_starts(starts, Duration::MAX);
                }
                Err(NoRun::Failed(error)) => {
                    if self.is_fatal(&error) {
                        return Err(error);
                    }
                    self.job
                        .log()
                        .not_started(&window.period.to_string(), &error);
                    self.progress.last_error = Some(error);
                    self.progress.pause(self.progress.first_pause());
                }
                Err(NoRun::Outdated) => {}
                Err(NoRun::RunsElsewhere) => self.progress.pause(Duration::MAX),
                Err(NoRun::Done) => self.set_done(),
            }
        }
        let last_try = self.unsettled.record_successes(&self.job, SHUTDOWN_LIMIT);
        timer::timeout(SHUTDOWN_LIMIT, Box::pin(last_try)).await;
        Ok(None)
    }

    /// Records the result of a run, and releases its lock.
    pub(super) async fn finish(
        &mut self,
        run: Run,
        result: RunResult,
        stop: Pin<&mut impl Future>,
    ) {
        let (period, store) = (
            run.guard.period().clone(),
            Arc::clone(&self.job.lock.context.store),
        );
        let is_spawned = self.is_spawned;
        // Once this resolves, the success is recorded in the background. `drain` has its own
        // timeout.
        let out_of_time = pin!(async {
            stop.await;
            if is_spawned {
                store.closed().await;
            }
            timer::sleep(SHUTDOWN_LIMIT).await;
        });
        let (cause, text) = match result {
            Ok(()) if run.guard.stop.was_seen() => {
                Box::pin(run.guard.failed_with(JobFailure::Cancelled)).await;
                return self.job.log().stopped_despite_ok(&period.to_string());
            }
            Err((cause @ JobFailure::Cancelled, _)) if run.guard.stop.was_seen() => {
                Box::pin(run.guard.failed_with(cause)).await;
                return self.job.log().stopped(&period.to_string());
            }
            Err((cause, text)) => {
                Box::pin(run.guard.failed_with(cause)).await;
                (cause, text)
            }
            Ok(()) => match select(Box::pin(run.guard.record_success()), out_of_time).await {
                Either::Left((Err(_), _)) => (JobFailure::Lost, LOST.to_owned()),
                // Dropping the failures reports them.
                Either::Left((Ok(failures), _)) if failures.unrecorded.is_some() => {
                    self.unsettled.add_success(&self.job, period, run.drained);
                    return self.set_done();
                }
                _ => return self.set_done(),
            },
        };
        // Only the text of the body's own error can contain secrets.
        let reason = match cause {
            JobFailure::Lost | JobFailure::Panic => &text,
            JobFailure::Cancelled => "it was cancelled",
            _ => "its body returned an error",
        };
        self.job.log().failed(&period.to_string(), reason, &text);
        let left = self.open_until(&period).map(|end| end.left(&Moment::now()));
        self.progress
            .pause_after_failure(&self.job, left.unwrap_or_default());
    }

    /// Whether `error` shows that the job can never run. A job that the store has served before
    /// keeps retrying, because nothing would restart it. So does a job on a server that may evict
    /// locks, because an operator can correct that while the process runs.
    fn is_fatal(&mut self, error: &LockError) -> bool {
        let is_permanent = !error.is_retryable() && !error.is_lost() && !error.is_eviction();
        let was_served = self.was_served || self.job.lock.store().has_accepted();
        let pause = self.progress.first_pause();
        is_permanent && !was_served && !self.early_read.tolerates(error, pause)
    }

    fn window(&self) -> Result<StartWindow, LockError> {
        self.job.start_times.window(self.job.period()?)
    }

    /// When the window of `period` closes. `None` unless the wall clock is in that window now.
    fn open_until(&self, period: &Period) -> Option<Deadline> {
        let window = self.window().ok()?;
        (window.is_open() && window.period.name() == period.name()).then_some(window.closes)
    }

    fn set_done(&mut self) {
        self.unsettled.due.advance(&self.job, &self.progress.period);
        (self.was_served, self.progress.is_open) = (true, false);
        self.progress.watch = None;
        self.progress.pause(Duration::MAX);
    }

    fn leave_period(&mut self) {
        if replace(&mut self.progress.is_open, false) {
            let period = self.progress.period.clone();
            let error = self.progress.last_error.take();
            self.unsettled.add_unknown(&self.job, period, error);
            self.progress.watch_for_success(&self.job);
        }
    }

    /// Sleeps for part of `wait`, and uses that time to settle earlier periods and to poll.
    async fn idle(&mut self, wait: Duration) {
        let (start, mut sleep) = (Moment::now(), LONGEST_SLEEP);
        if !self.unsettled.is_empty() {
            sleep = self.progress.first_pause();
            timer::timeout(wait, Box::pin(self.unsettled.settle(&self.job, sleep))).await;
        }
        if let Some(watch) = &mut self.progress.watch {
            let until_read = watch.time_until_read();
            sleep = sleep.min(until_read.saturating_add(start.elapsed()));
            if until_read.is_zero() {
                watch.schedule_read(&self.progress.period);
                let starts = watch.starts;
                let left = wait.saturating_sub(start.elapsed());
                timer::timeout(left, Box::pin(self.poll_store(starts))).await;
            }
        }
        timer::sleep(
            sleep
                .min(wait)
                .saturating_sub(start.elapsed())
                .max(MIN_DELAY),
        )
        .await;
    }

    /// Looks for a success, and ends the pause if the store no longer has the `known` starts.
    async fn poll_store(&mut self, known: Option<CountedStarts>) {
        let lock = &self.job.lock;
        let period = &self.progress.period;
        let found = lock
            .find_note(USED_UP, period, ReadTimeout::Adaptive, LONGEST_SLEEP)
            .await;
        if matches!(found, Ok(Found::Noted)) {
            if self.progress.is_open {
                Meter::new(self.job.metric_label).end("skipped");
            }
            return self.set_done();
        }
        if let Some(known) = known {
            let starts = lock.read_starts(ReadTimeout::Adaptive, LONGEST_SLEEP).await;
            // After an error, the next attempt retries and reports it.
            if !starts.is_ok_and(|starts| CountedStarts::of(period, &starts) == known) {
                self.progress.pause(Duration::ZERO);
            }
        }
    }

    /// Waits for the lock until the window closes, or until `stop`.
    #[allow(clippy::result_large_err, reason = "a `Run` is larger than its error")]
    async fn take(
        &self,
        window: &StartWindow,
        mut stop: Pin<&mut impl Future>,
    ) -> Result<Run, NoRun> {
        let (job, period) = (&self.job, &window.period);
        let (mut meter, left) = (Meter::new(job.metric_label), || {
            window.closes.left(&Moment::now())
        });
        let wait = Box::pin(async {
            let retry = job.lock.options().retry().give_up_after(left());
            let error = match job
                .lock_unless_done(period, Some(retry), USUALLY_USED_UP)
                .await
            {
                Ok(taken) => return taken.ok_or(NoRun::Done),
                Err(error) => error,
            };
            let running = job.lock.running_job(Duration::ZERO);
            if error.is_busy() && running.await.is_some_and(|it| it.is_of(period)) {
                return Err(NoRun::RunsElsewhere);
            }
            Err(NoRun::Failed(error))
        });
        // Resolves if a clock change leaves the window. If the window closes normally, `wait`
        // resolves instead, and reports why the period was skipped.
        let clock_was_set = pin!(async {
            while self.open_until(period).is_some() || left().is_zero() {
                timer::sleep(LONGEST_SLEEP).await;
            }
        });
        let taken = match select(stop.as_mut(), select(wait, clock_was_set)).await {
            Either::Left(_) => Err(NoRun::Stopped),
            Either::Right((Either::Left((taken, _)), _)) => taken,
            Either::Right(_) => Err(NoRun::Outdated),
        };
        let begin = async {
            let (guard, room) = taken?;
            // Register the run before checking `stop`, so that a `drain` after a stop either sees
            // the run, or there is no run.
            let spawned = &job.lock.store().workload.spawned;
            let drained = self.is_spawned.then(|| Call::new(Arc::clone(spawned)));
            if stop.now_or_never().is_some() {
                return Err(NoRun::Stopped);
            }
            let latest = self.open_until(period).ok_or(NoRun::Outdated)?;
            let mut starts = CountedStarts::default();
            let mut backoff = Duration::ZERO;
            let is_due = |counted: CountedStarts| {
                starts = counted;
                if job.max_starts.is_some_and(|limit| counted.count < limit) {
                    backoff = self
                        .progress
                        .backoff(counted, window, self.created.elapsed());
                }
                backoff.is_zero()
            };
            // A stop does not interrupt this, because with `any_result` it marks the period as
            // done.
            let begun = job
                .begin(guard, period.clone(), room, &mut meter, latest, is_due)
                .await;
            match begun {
                Ok(Some(guard)) => Ok(Run { guard, drained }),
                Ok(None) if backoff.is_zero() => Err(NoRun::Outdated),
                Ok(None) => Err(NoRun::Backoff(starts, backoff)),
                Err(error @ LockError::TooManyStarts { .. }) => Err(NoRun::AtLimit(starts, error)),
                Err(error) => Err(NoRun::Failed(error)),
            }
        };
        Box::pin(begin).await.inspect_err(|reason| match reason {
            NoRun::Done | NoRun::RunsElsewhere => meter.end("skipped"),
            NoRun::Failed(error) => meter.end(telemetry::outcome_of(error)),
            NoRun::Backoff(..) | NoRun::AtLimit(..) => meter.discard(),
            NoRun::Outdated | NoRun::Stopped => {}
        })
    }
}
