//! Writes the history of a job.
//!
//! The history is only informational, so each write runs in the background, concurrently with the
//! job's own requests. No job waits for it. If the store rejects a result, the write is retried for
//! as long as the write that marks a period as done would be.
//!
//! A run that is killed leaves a start without a result. The next start replaces that record, so it
//! first saves the old record as the last failure, and then reports it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, select, try_join_all};

use super::event::{JobEvent, JobFailure, JobOutcome};
use super::no_result::ReportOptions;
use super::record::{FAILURE, Record, Records, START, SUCCESS, owner_with};
use crate::api::lock::DistributedLock;
use crate::api::locks::SHUTDOWN_LIMIT;
use crate::backend::kit::Backoff;
use crate::backend::{AcquireRequest, Attempt, Renew, RenewRequest};
use crate::engine::client::{Budget, InFlightCall, MAX_REJECTION_TIME};
use crate::engine::lease::Lease;
use crate::jobs::calendar::period::{Period, wall_clock};
use crate::jobs::notes::{JobRun, JobState, RUNNING, USED_UP};
use crate::policy::ResolvedOptions;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::spawner::{EndDelay, Job};
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{LockError, LossReason};
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// How many times a start is written if it conflicts with other writers.
const ATTEMPTS: u32 = 3;

/// Records the start of one run, and its end. Dropping it before [`end`](Self::end) records a
/// panic, a loss or a cancellation.
pub(crate) struct Recorder {
    /// `None` after the end.
    start: Option<(Writer, Record)>,
    started: Moment,
    lease: Arc<Lease>,
}

impl Recorder {
    pub(crate) fn start(
        lock: &DistributedLock,
        lease: Arc<Lease>,
        period: &Period,
        report: ReportOptions,
    ) -> Self {
        let (writer, record) = Writer::new(lock, period, JobOutcome::Running, report);
        lease.spawner().spawn(writer.clone().job(record.clone()));
        Self {
            start: Some((writer, record)),
            started: Moment::now(),
            lease,
        }
    }

    pub(crate) fn end(&mut self, outcome: JobOutcome) {
        let Some((writer, start)) = self.start.take() else {
            return;
        };
        let mut record = start.with_outcome(outcome);
        (record.event.time, record.event.duration) = (wall_clock(), Some(self.started.elapsed()));
        self.lease.spawner().spawn(writer.job(record));
    }

    /// Why the run has failed, if its lock has ended; otherwise `cause`.
    pub(crate) fn loss_or(&self, cause: JobFailure) -> JobFailure {
        match self.lease.check() {
            Ok(_)
                if self.lease.store().workload.job_polls.is_closed()
                    && cause != JobFailure::Panic =>
            {
                JobFailure::Cancelled
            }
            Ok(_) | Err(LossReason::Released) => cause,
            Err(LossReason::ShutDown) => JobFailure::Cancelled,
            Err(LossReason::HeldTooLong) => JobFailure::HeldTooLong,
            Err(_) => JobFailure::Lost,
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let cause = if std::thread::panicking() {
            JobFailure::Panic
        } else {
            self.loss_or(JobFailure::Cancelled)
        };
        self.end(JobOutcome::Failed(cause));
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

/// Records that a call for `period` gave up because the lock was busy.
pub(crate) fn record_skip(lock: &DistributedLock, period: &Period, report: ReportOptions) {
    let (writer, record) = Writer::new(lock, period, JobOutcome::Skipped, report);
    if let Ok(schedule) = lock.context.schedule(lock.key()) {
        schedule.spawner().spawn(writer.job(record));
    }
}

#[derive(Clone)]
pub(super) struct Writer {
    pub(super) job: DistributedLock,
    pub(super) report: ReportOptions,
    pub(super) previous_period: Option<String>,
    retention: Duration,
}

/// The background job for one record.
struct Writing {
    writer: Writer,
    record: Record,
    /// Makes a shutdown wait, because the process may exit afterwards.
    _call: InFlightCall,
}

impl Job for Writing {
    type Output = ();

    async fn run(&mut self, delay: Option<EndDelay>) {
        let (writer, record) = (&self.writer, &self.record);
        // The end of a runtime waits for this job.
        let patience = delay
            .as_ref()
            .map_or(MAX_REJECTION_TIME, |_| Duration::ZERO);
        // After the end of a runtime, this job runs on the library's thread, which must not print.
        let may_report = delay.is_none();
        let write = pin!(async {
            let written = match record.event.outcome {
                JobOutcome::Done => writer.write_result(SUCCESS, record, patience).await,
                JobOutcome::Failed(_) => writer.write_result(FAILURE, record, patience).await,
                _ => writer.write_start(record, may_report).await,
            };
            if let Err(error) = written {
                telemetry::jobs::history_not_written(&error);
            }
        });
        select(write, pin!(writer.out_of_time())).await;
    }
}

/// How long a shutdown waits for the history. A slow write must not make the shutdown fail.
pub(super) fn shutdown_grace() -> Duration {
    divide(SHUTDOWN_LIMIT, 2)
}

impl Writer {
    /// The writer for a call of `period`, and the first record of that call.
    fn new(
        job: &DistributedLock,
        period: &Period,
        outcome: JobOutcome,
        report: ReportOptions,
    ) -> (Self, Record) {
        let event = JobEvent {
            outcome,
            period: period.to_string(),
            time: wall_clock(),
            duration: None,
            label: job.options().label().map(str::to_owned),
        };
        let previous = period.bounds.previous().ok();
        let writer = Self {
            job: job.clone(),
            report,
            previous_period: previous.map(|it| period.clone().with_bounds(it).to_string()),
            retention: period.retention(),
        };
        (writer, Record::new(event))
    }

    fn job(self, record: Record) -> Writing {
        Writing {
            _call: self.job.context.store.owned_call(),
            writer: self,
            record,
        }
    }

    /// Resolves when a shutdown no longer waits for the history.
    pub(super) async fn out_of_time(&self) {
        self.job.store().closed().await;
        timer::sleep(shutdown_grace()).await;
    }

    /// Writes a start or a skip. If the previous start has no result, saves it as the last failure.
    async fn write_start(&self, record: &Record, may_report: bool) -> Result<(), LockError> {
        let stored = try_join_all(Records::KEYS.map(|key| self.read(key))).await?;
        let (records, period) = (Records::parse(&stored), &record.event.period);
        let stored_at = |key| {
            let mut all = Records::KEYS.iter().zip(&stored);
            all.find(|(it, _)| **it == key)?.1.as_ref()
        };
        let is_skip = record.event.outcome == JobOutcome::Skipped;
        let last = records.start.as_ref().map(|it| &it.event);
        // Another machine has just started this period, or has recorded the skip.
        if is_skip
            && last.is_some_and(|it| it.period == *period)
            && records.result_of_start().is_none()
        {
            return Ok(());
        }
        let write = async {
            // After a conflict with another writer, a skip gives up, but a start retries.
            let is_written = self.swap(START, stored_at(START), record, 0).await?;
            if is_written || is_skip {
                return Ok(is_written);
            }
            for attempt in 1..ATTEMPTS {
                let stored = self.read(START).await?;
                if self.swap(START, stored.as_ref(), record, attempt).await? {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let mut dead_run = None;
        let keep_last = async {
            // A short run may have recorded its own failure already.
            let is_outdated = records
                .failure
                .as_ref()
                .is_some_and(|it| it.run == record.run);
            dead_run = match records.open_start() {
                Some(open) if open.run == record.run || is_outdated => None,
                Some(open) => self.has_died(open, record).await?.then(|| open.clone()),
                None => self.unrecorded_run(&records, record).await?,
            };
            if let Some(open) = dead_run.as_ref().and(records.open_start()) {
                let died = open.with_outcome(JobOutcome::Failed(JobFailure::NoResult));
                self.swap(FAILURE, stored_at(FAILURE), &died, 0).await?;
            }
            Ok(())
        };
        let (written, kept) = join(write, keep_last).await;
        // Several machines can skip at the same time, but only one replaces the record.
        if let Some(start) = dead_run
            && may_report
            && (!is_skip || matches!(written, Ok(true)))
        {
            self.report_no_result(start);
        }
        written.and(kept)
    }

    /// Whether the run of a `start` without a result has ended without a success. `next` is the
    /// start or the skip that replaces it.
    async fn has_died(&self, start: &Record, next: &Record) -> Result<bool, LockError> {
        let is_skip = next.event.outcome == JobOutcome::Skipped;
        if !is_skip && next.event.period == start.event.period {
            return Ok(true);
        }
        if is_skip {
            let holder = self.inspect(self.job.key()).await?;
            if start.has_label_of(holder.as_ref()) {
                return Ok(false);
            }
        }
        let keys = USED_UP.iter().chain(is_skip.then_some(&RUNNING));
        let notes = try_join_all(keys.map(|key| self.read(key))).await?;
        let mut runs = notes.iter().flatten().filter_map(JobRun::parse);
        Ok(!runs.any(|run| run.period == start.event.period && run.state != JobState::Started))
    }

    /// Replaces whatever is under `key` with `record`. Retries until the timeout `patience`, and
    /// once more when a shutdown begins.
    async fn write_result(
        &self,
        key: &str,
        record: &Record,
        patience: Duration,
    ) -> Result<(), LockError> {
        let (store, start, mut backoff) = (self.job.store(), Moment::now(), Backoff::default());
        let is_lost = matches!(
            record.event.outcome,
            JobOutcome::Failed(JobFailure::Lost | JobFailure::HeldTooLong)
        );
        let mut attempt = 0_u32;
        loop {
            let is_last = store.is_closed() || start.elapsed() >= patience;
            let written = async {
                let stored = self.read(key).await?;
                // Another run can have written a newer record only after a loss or a retry. In all
                // other cases, do not rely on comparing the clocks of two machines.
                let is_late = is_lost || attempt > 0;
                let other = stored.as_ref().and_then(Record::parse);
                if is_late && other.is_some_and(|other| other.is_after(record)) {
                    return Ok(true);
                }
                self.swap(key, stored.as_ref(), record, attempt).await
            };
            match written.await {
                // The next run may just have stored this one as a run without a result.
                Ok(false) if attempt == 0 => {}
                Ok(false) | Err(LockError::Backend { .. } | LockError::Unknown { .. })
                    if !is_last => {}
                written => return written.map(drop),
            }
            store
                .unless_closed(pin!(timer::sleep(backoff.next_pause())))
                .await;
            attempt = attempt.saturating_add(1);
        }
    }

    /// Replaces `old` with `record`. Returns `false` if the key holds another record.
    async fn swap(
        &self,
        key: &str,
        old: Option<&Holder>,
        record: &Record,
        attempt: u32,
    ) -> Result<bool, LockError> {
        let (store, job) = (self.job.store(), self.job.key());
        let (key, owner) = (self.job.note(key)?.key, record.owner(attempt));
        let mut old = old.and_then(|old| old.label.as_deref()).map(owner_with);
        // A hand-over replaces the record atomically, so a rejected write leaves the old one.
        if let Some(old) = old.take_if(|_| !store.capabilities.hand_over) {
            let released = store.release(&key, &old, self.budget()?).await;
            released.into_result(job)?;
        }
        let ttl = store.capabilities.first_ttl(self.retention);
        let request = AcquireRequest::new(&key, &owner, ttl).with_from(old.as_ref());
        let answer = store.acquire(request, self.budget()?).await;
        if let Attempt::Busy(_) = answer.into_result(job)? {
            return Ok(false);
        }
        if ttl < self.retention {
            let request = RenewRequest::new(&key, &owner, self.retention, Renew::Exactly);
            let renewal = store.renew_one(request, self.budget()?);
            renewal.await.into_result(job)?;
        }
        Ok(true)
    }

    pub(super) async fn read(&self, kind: &str) -> Result<Option<Holder>, LockError> {
        self.inspect(&self.job.note(kind)?.key).await
    }

    /// Unlike a call of the application, this also works during a shutdown.
    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, LockError> {
        let store = self.job.store();
        let timeouts = ResolvedOptions::new(self.job.options())?.timeouts();
        let timeout = store.adaptive_timeout(timeouts);
        let budget = store.admit_read(timeouts, timeout, Duration::MAX).await;
        store.inspect(key, budget).await.into_result(self.job.key())
    }

    fn budget(&self) -> Result<Budget, LockError> {
        let timeouts = ResolvedOptions::new(self.job.options())?.timeouts();
        Ok(Budget::of(self.job.store().adaptive_timeout(timeouts)))
    }
}
