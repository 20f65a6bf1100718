//! The steps before a run: validate the job, acquire its lock, and check whether its period is
//! done.

use std::sync::OnceLock;
use std::time::Duration;

use super::{OncePer, When};
use crate::api::guard::LockGuard;
use crate::engine::client::{ReadTimeout, RejectionTimer};
use crate::jobs::calendar::period::Period;
use crate::jobs::history::recorder::{Recorder, record_skip};
use crate::jobs::notes::starts::{CountedStarts, StartEntry};
use crate::jobs::notes::writer::NoteWriter;
use crate::jobs::notes::{Found, JobState, RUNNING, USED_UP};
use crate::jobs::run::guard::PeriodGuard;
use crate::jobs::run::meter::Meter;
use crate::jobs::run::stop::StopSignal;
use crate::policy::RetryPolicy;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::telemetry;
use crate::types::error::LockError;

impl OncePer {
    pub(crate) async fn take(&self, waits: bool) -> Result<Option<PeriodGuard>, LockError> {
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
        let retry = self.retry_in(&period);
        let Some((guard, room)) = self
            .lock_unless_done(&period, waits.then_some(retry), USED_UP)
            .await?
        else {
            return Ok(None);
        };
        let no_limit = Moment::now().after(Duration::MAX);
        self.begin(guard, period, room, meter, no_limit, |_| true)
            .await
    }

    /// How a single call waits for its turn in `period`. The policy always has a time limit.
    pub(crate) fn retry_in(&self, period: &Period) -> RetryPolicy {
        let retry = self.lock.options().retry();
        let longest = period.time_to_start();
        match retry.wait_limit() {
            Some(limit) if limit <= longest => retry,
            _ => retry.give_up_after(longest),
        }
    }

    /// Acquires the lock, and returns it with a free key for the note of `period`. Returns `None`
    /// if the period is done. Without a `retry`, it makes one attempt. It reads the notes under
    /// `likely_keys` first, to avoid waiting for the lock.
    pub(crate) async fn lock_unless_done(
        &self,
        period: &Period,
        retry: Option<RetryPolicy>,
        likely_keys: &[&'static str],
    ) -> Result<Option<(LockGuard, &'static str)>, LockError> {
        let start = Moment::now();
        let rest = || retry.map(|retry| self.lock.store().pauses.rest_of(retry, &start, 0));
        let time_left = || {
            rest()
                .and_then(|rest| rest.wait_limit())
                .unwrap_or_default()
        };
        // A store error is ignored here: the acquisition below retries or reports it.
        if self.lock.has_note(likely_keys, period, time_left()).await {
            return Ok(None);
        }
        let guard = match rest() {
            Some(_) if self.is_standby => boxed(self.acquire_as_standby(period, start)).await,
            Some(rest) => self.lock.clone().with_retry(rest).acquire().await,
            None => self.lock.try_acquire().await,
        };
        let guard = match guard {
            Err(busy) if busy.is_busy() => return self.give_up(period, busy).await.map(|()| None),
            guard => guard?,
        };
        // A standby has not used up its wait behind a holder, so it can still retry the read.
        let whole_wait = retry
            .filter(|_| self.is_standby)
            .and_then(|retry| retry.wait_limit());
        let end = Moment::now().after(whole_wait.unwrap_or_else(time_left));
        let timeout = retry.map_or(ReadTimeout::Usual, |_| ReadTimeout::Adaptive);
        self.unless_done(guard, period, timeout, end).await
    }

    /// Reads all notes, with retries until `end`.
    pub(crate) async fn find_note_until(
        &self,
        period: &Period,
        timeout: ReadTimeout,
        end: Deadline,
    ) -> Result<Found, LockError> {
        let mut rejections = RejectionTimer::default();
        let left = || end.left(&Moment::now());
        loop {
            match self.lock.find_note(USED_UP, period, timeout, left()).await {
                Ok(found) => return Ok(found),
                Err(error) => rejections.wait_for_retry(error, left()).await?,
            }
        }
    }

    /// Reads all notes while holding the lock. Only this read is authoritative, because a run
    /// records its success before it releases the lock.
    async fn unless_done(
        &self,
        guard: LockGuard,
        period: &Period,
        timeout: ReadTimeout,
        end: Deadline,
    ) -> Result<Option<(LockGuard, &'static str)>, LockError> {
        let found = guard
            .run(self.find_note_until(period, timeout, end))
            .await??;
        match found {
            Found::Noted => {
                let _ = guard.release().await;
                Ok(None)
            }
            Found::Room(key) => Ok(Some((guard, key))),
            Found::NoRoom if period.is_past => Err(LockError::invalid(
                "period",
                "a job can catch up on four past periods, until their notes expire; for more, put \
                 the period into the name of the lock",
            )),
            Found::NoRoom => Err(LockError::invalid(
                "once_per",
                "the lock has the notes of six other periods, and no room for more; one lock serves \
                 at most two kinds of periods, so give each job its own lock, or check the clocks \
                 and the store's timestamps",
            )),
        }
    }

    /// Checks everything that can be checked without I/O, and returns the period of this call.
    pub(crate) fn check(&self) -> Result<Period, LockError> {
        let lock = &self.lock;
        lock.acquirer()?;
        if lock.at_most != 1 {
            let advice = "use it without shared and permits";
            return Err(LockError::invalid("once_per", advice));
        }
        // No other note has a longer key, so this validates the key length for all notes.
        lock.note(RUNNING)?;
        lock.store().check_any_ttl(lock.key(), "once_per")?;
        self.check_max_starts()?;
        if lock.store().capabilities.watched_expiry {
            let advice = "without the store's timestamps, a new process does not see that the \
                          old notes of a job have expired; remove without_stamps";
            return Err(LockError::invalid("once_per", advice));
        }
        let period = self.period()?;
        check_not_over(&period).map(|()| period)
    }

    /// The period of a call that starts now.
    pub(crate) fn period(&self) -> Result<Period, LockError> {
        match (&self.when, &self.time_zone) {
            (When::Present(per), None) => Period::now(*per),
            (When::Present(per), Some(zone)) => Period::now_in(*per, zone),
            (When::In(period), _) => Ok(period.clone()),
        }
    }

    /// Finishes a call that found the lock `busy`. That is not an error if the period is done: the
    /// current holder may have acquired the lock after the job finished.
    async fn give_up(&self, period: &Period, busy: LockError) -> Result<(), LockError> {
        if self.lock.has_note(USED_UP, period, Duration::ZERO).await {
            return Ok(());
        }
        match self.lock.running_job(Duration::ZERO).await {
            Some(running) if running.is_of(period) => return Err(busy),
            Some(other) => self.log().overdue(&period.to_string(), &other.period),
            None => {}
        }
        record_skip(&self.lock, period, self.report_options());
        Err(busy)
    }

    /// Begins the run of a period that is not done yet. `room` is a free key for its note. Returns
    /// `None` if the `latest` start passes during these steps, or if `is_due` returns `false`.
    pub(crate) async fn begin(
        &self,
        guard: LockGuard,
        period: Period,
        room: &'static str,
        meter: &mut Meter,
        latest: Deadline,
        is_due: impl FnOnce(CountedStarts) -> bool,
    ) -> Result<Option<PeriodGuard>, LockError> {
        // If this process was paused for a long time, the note of a success may have expired.
        check_not_over(&period)?;
        guard.begin_work()?;
        if self.lock.store().workload.job_polls.is_closed() {
            let key = self.lock.key().clone();
            return Err(LockError::Closed { key });
        }
        let counted = self.counted_starts(&guard, &period).await?;
        if !is_due(counted) {
            return Ok(None);
        }
        let start = self.count_start(&guard, &period, counted).await?;
        let lock = self.lock.clone();
        let running = guard.run(lock.note_as_running(&period)).await?;
        let is_late = || latest.left(&Moment::now()).is_zero();
        if is_late() {
            return Ok(None);
        }
        if self.any_result {
            let mut note = NoteWriter::new(&lock, room, JobState::Started, &period)?;
            let written = guard
                .run(note.write(Moment::now().after(guard.remaining())))
                .await;
            // The job does not start, so the period must not stay marked as done.
            written
                .and_then(|written| written)
                .inspect_err(|_| note.take_back())?;
            if is_late() {
                note.take_back();
                return Ok(None);
            }
        }
        // Restart the progress timeout, so that the body gets all of it.
        guard.checkpoint();
        Ok(Some(PeriodGuard {
            recorder: Recorder::start(&lock, guard.lease(), &period, self.report_options()),
            running,
            start: start.map(StartEntry::begin_run),
            stop: StopSignal::default(),
            guard,
            run: self.run_info(period),
            room: (!self.any_result).then_some(room),
            meter: meter.start_run(),
            last_poll: OnceLock::new(),
        }))
    }
}

fn check_not_over(period: &Period) -> Result<(), LockError> {
    if period.time_to_start().is_zero() {
        let advice = format!("{period} ended too long ago to know whether it is done");
        return Err(LockError::invalid("period", advice));
    }
    Ok(())
}
