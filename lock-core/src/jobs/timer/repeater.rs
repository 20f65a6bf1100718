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

use super::due_time::DueTime;
use super::early_read::EarlyRead;
use super::gap::log_gap;
use super::progress::{LONGEST_SLEEP, Progress};
use super::unsettled::{Drained, Unsettled};
use crate::api::locks::SHUTDOWN_LIMIT;
use crate::engine::shutdown::Call;
use crate::jobs::calendar::period::Period;
use crate::jobs::calendar::start_window::StartWindow;
use crate::jobs::history::event::JobFailure;
use crate::jobs::notes::USUALLY_USED_UP;
use crate::jobs::once::{OncePer, When};
use crate::jobs::run::guard::PeriodGuard;
use crate::jobs::run::meter::Meter;
use crate::policy::{MIN_DELAY, RetryPolicy};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::threads::caught;
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{LockError, LossReason};

const LOST: &str = "its lock was lost";

/// The state of a repeated job. Each `stop` is the future of [`or_shutdown`](Self::or_shutdown).
pub(super) struct Repeater {
    job: OncePer,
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

/// One run of the body.
pub(super) struct Run {
    pub(super) guard: PeriodGuard,
    drained: Drained,
}

/// The error is the cause for the history, and the text for the log.
type RunResult = Result<(), (JobFailure, String)>;

/// Why an attempt did not lead to a run.
enum NoRun {
    Done,
    /// Another machine still runs the job when the window closes.
    RunsElsewhere,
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
            is_spawned,
            was_served: false,
            early_read,
            has_run: false,
            progress: Progress::new(window.period),
            unsettled: Unsettled::default(),
        }))
    }

    /// Resolves with `stop` or with a shutdown, and can be awaited again after that.
    pub(super) fn or_shutdown<S: Future>(&self, stop: S) -> impl Future<Output = ()> + use<S> {
        let store = Arc::clone(&self.job.lock.context.store);
        maybe_done(async move {
            select(pin!(stop), pin!(store.closed())).await;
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
                Err(NoRun::Failed(error @ LockError::TooManyStarts { limit, .. })) => {
                    if self.progress.rejections == 0 {
                        self.job
                            .log()
                            .out_of_starts(&window.period.to_string(), limit);
                    }
                    self.progress.last_error = Some(error);
                    self.progress.pause_after_rejection();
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
            Err((cause @ JobFailure::Cancelled, _)) if run.guard.stop.was_seen() => {
                Box::pin(run.guard.failed_with(cause)).await;
                return self.job.log().stopped(&period.to_string());
            }
            Err((cause, text)) => {
                Box::pin(run.guard.failed_with(cause)).await;
                (cause, text)
            }
            Ok(()) => match select(Box::pin(run.guard.done()), out_of_time).await {
                Either::Left((Err(LockError::Lost { .. }), _)) => {
                    (JobFailure::Lost, LOST.to_owned())
                }
                Either::Left((Err(error), _)) => {
                    telemetry::not_kept(&error);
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
        self.progress.pause_after_failure(self.job.max_retries);
    }

    /// Whether `error` shows that the job can never run. A job that the store has served before
    /// keeps retrying, because nothing would restart it.
    fn is_fatal(&mut self, error: &LockError) -> bool {
        let is_permanent = !error.is_retryable() && !error.is_lost();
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
        self.progress.pause(Duration::MAX);
    }

    fn leave_period(&mut self) {
        if replace(&mut self.progress.is_open, false) {
            let period = self.progress.period.clone();
            let error = self.progress.last_error.take();
            self.unsettled.add_unknown(&self.job, period, error);
        }
    }

    /// Sleeps for part of `wait`, and uses that time to settle earlier periods.
    async fn idle(&mut self, wait: Duration) {
        let (start, mut sleep) = (Moment::now(), LONGEST_SLEEP);
        if !self.unsettled.is_empty() {
            sleep = self.progress.first_pause();
            timer::timeout(wait, Box::pin(self.unsettled.settle(&self.job, sleep))).await;
        }
        timer::sleep(
            sleep
                .min(wait)
                .saturating_sub(start.elapsed())
                .max(MIN_DELAY),
        )
        .await;
    }

    /// Waits for the lock until the window closes, or until `stop`.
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
            let error = match job
                .lock_unless_done(period, Some(left()), USUALLY_USED_UP)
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
            let spawned = &job.lock.store().spawned;
            let drained = self.is_spawned.then(|| Call::new(Arc::clone(spawned)));
            if stop.now_or_never().is_some() {
                return Err(NoRun::Stopped);
            }
            let latest = self.open_until(period).ok_or(NoRun::Outdated)?;
            // A stop does not interrupt this, because with `any_result` it marks the period as
            // done.
            let begun = job
                .begin(guard, period.clone(), room, &mut meter, latest)
                .await;
            let guard = begun.map_err(NoRun::Failed)?.ok_or(NoRun::Outdated)?;
            Ok(Run { guard, drained })
        };
        Box::pin(begin).await.inspect_err(|reason| match reason {
            NoRun::Done | NoRun::RunsElsewhere => meter.end("skipped"),
            NoRun::Failed(error) => meter.end(telemetry::outcome_of(error)),
            NoRun::Outdated | NoRun::Stopped => {}
        })
    }
}

impl Run {
    /// Runs `body` until it is done, or the lock is lost.
    pub(super) async fn poll_body(
        &self,
        body: Pin<&mut impl Future<Output = Result<(), String>>>,
        stop: Pin<&mut impl Future>,
    ) -> RunResult {
        let body = pin!(caught(body));
        // `stop` may have to tell the body to finish.
        let result = match select(pin!(self.guard.run_body(body)), stop).await {
            Either::Left((result, _)) => result,
            Either::Right((_, run)) => {
                self.guard.stop.send();
                run.await
            }
        };
        match result {
            Ok(Ok(Ok(()))) if self.guard.is_held() => Ok(()),
            Ok(Ok(Err(text))) if self.guard.stop.was_seen() => Err((JobFailure::Cancelled, text)),
            Ok(Ok(Err(text))) => Err((JobFailure::Error, text)),
            Ok(Err(_)) => Err((JobFailure::Panic, "it panicked".to_owned())),
            Err(LockError::Lost {
                reason: LossReason::ShutDown,
                ..
            }) => Err((JobFailure::Cancelled, "a shutdown cancelled it".to_owned())),
            _ => Err((JobFailure::Lost, LOST.to_owned())),
        }
    }
}
