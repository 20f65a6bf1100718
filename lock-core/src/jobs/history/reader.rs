//! Reads the history of a job: its informational *records*, supplemented by its *notes*, the
//! entries that say whether a period is done.
//!
//! The notes say whether a start without a result is still running. They also show runs that have
//! no record: the stored format allows a note without one, and the write of a record can fail.

use std::collections::HashSet;
use std::time::SystemTime;

use futures_util::future::try_join;

use super::event::{JobEvent, JobFailure, JobOutcome};
use super::record::{FAILURE, Record, Records, SUCCESS, owner_with};
use super::starts::JobStarts;
use crate::api::lock::DistributedLock;
use crate::engine::client::Budget;
use crate::jobs::notes::starts::StoredStart;
use crate::jobs::notes::{JobRun, JobState, StoredRuns};
use crate::policy::ResolvedOptions;
use crate::types::error::LockError;
use crate::types::holder::Holder;

/// The stored history of a job, which helps to answer "why did it not run?". Returned by
/// [`DistributedLock::job_history`].
///
/// Each event is kept for 30 days, or for 62 days in a monthly job, unless a later one replaces it.
///
/// The history never decides whether a job runs, and it can have gaps:
///
/// - It is written in the background, so an event can be missing after a failure of the store, or
///   after a shutdown on a slow store.
/// - The event of a skipped call replaces the start event of a run in progress, so if that run
///   dies, its failure is not recorded.
/// - It has no event for a period in which no machine has tried, for work under
///   [`keep_for`](DistributedLock::keep_for), or for a run that left only a note, once that note
///   has expired. A note is the entry that says whether a period is done.
/// - Labels are truncated to 50 to 70 bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobHistory {
    /// The run in progress.
    pub running: Option<JobEvent>,
    /// The last successful run.
    pub last_success: Option<JobEvent>,
    /// The last failed run. A later success does not remove it.
    pub last_failure: Option<JobEvent>,
    /// The last run with its outcome, or a later call that found the lock busy.
    pub last_start: Option<JobEvent>,
    /// The counted starts of the period of the [`latest`](Self::latest) event. `None` for a job
    /// without [`with_max_starts`](crate::OncePer::with_max_starts). The store keeps the count
    /// until the end of the next period.
    pub starts: Option<JobStarts>,
}

impl JobHistory {
    /// The event that describes the job's current state. `None` if the store has no record of any
    /// call.
    #[must_use]
    pub fn latest(&self) -> Option<&JobEvent> {
        let ended = [&self.last_failure, &self.last_success, &self.last_start];
        let newest = ended
            .into_iter()
            .flatten()
            .max_by_key(|event| event.began())?;
        // A success is final for its period, whatever the clocks of other machines say.
        let success = self.last_success.as_ref();
        let success = success.filter(|success| success.period == newest.period);
        self.running.as_ref().or(success).or(Some(newest))
    }

    /// Whether the period of the [`latest`](Self::latest) event has used all its
    /// [`starts`](Self::starts), and the job is neither running nor has succeeded in that period.
    #[must_use]
    pub fn is_out_of_starts(&self) -> bool {
        let outcome = self.latest().map(|event| event.outcome);
        let is_full = |starts: &JobStarts| starts.count >= starts.limit;
        self.starts.as_ref().is_some_and(is_full)
            && !matches!(outcome, Some(JobOutcome::Running | JobOutcome::Done))
    }

    /// Adds the counted `starts`. A body that kills its process immediately leaves no other trace,
    /// because the records are written in the background.
    fn with_starts(mut self, starts: &[StoredStart], is_held: bool) -> Self {
        let runs = starts.iter().map(|start| &start.run);
        let newest = runs.max_by_key(|run| &run.since).and_then(event_of);
        if let Some(mut died) = newest.filter(|_| !is_held)
            && self.latest().is_none_or(|latest| is_later(&died, latest))
        {
            died.outcome = JobOutcome::Failed(JobFailure::NoResult);
            self.last_failure = Some(died.clone());
            self.last_start = Some(died);
        }
        let period = self.latest().map(|latest| &latest.period);
        self.starts = period.and_then(|period| JobStarts::of(period, starts));
        self
    }

    /// Merges the records, the notes (`runs`) and the lock. Each can be missing, because a process
    /// can die between its writes.
    ///
    /// 1. A result comes from its record, unless a note belongs to a later period.
    /// 2. The last start shows its result if that is recorded. Without the record of a start, the
    ///    newest result stands for it.
    /// 3. A start without a result is running if its period has the `running` marker, or if the
    ///    lock has its label. Otherwise it is done if its period has a success, or else has died.
    fn new(records: &Records, runs: &[JobRun], holder: Option<&Holder>) -> Self {
        let event = |record: &Record| record.event.clone();
        let note = |state| {
            runs.iter()
                .rfind(|run| run.state == state)
                .and_then(event_of)
        };
        let mut history = Self {
            running: note(JobState::Running),
            last_success: later(records.success.as_ref().map(event), note(JobState::Done)),
            last_failure: later(records.failure.as_ref().map(event), note(JobState::Failed)),
            last_start: records
                .result_of_start()
                .or(records.start.as_ref())
                .map(event),
            starts: None,
        };
        if history.last_start.is_none() {
            let results = records.success.iter().chain(&records.failure);
            history.last_start = results.max_by_key(|it| it.event.began()).map(event);
        }
        if let Some(start) = records.open_start() {
            let is_same = |it: &&JobEvent| it.period == start.event.period;
            let success = history.last_success.as_ref().filter(is_same);
            // A run has no `running` marker if a dead holder's marker had not expired yet.
            let has_lock = success.is_none() && start.has_label_of(holder);
            if has_lock || history.running.iter().any(|it| is_same(&it)) {
                history.running = Some(event(start));
            } else if let Some(success) = success {
                history.last_start = Some(success.clone());
            } else {
                let died = start.with_outcome(JobOutcome::Failed(JobFailure::NoResult));
                history.last_failure = Some(event(&died));
                history.last_start = Some(died.event);
            }
        }
        history.last_start = later(history.last_start, note(JobState::Started));
        history.last_start = later(history.last_start, history.running.clone());
        history
    }
}

/// A run has both a record and a note, and the record has more detail. So the note is used only if
/// it belongs to a later period.
fn later(record: Option<JobEvent>, note: Option<JobEvent>) -> Option<JobEvent> {
    note.filter(|note| record.iter().all(|record| is_later(note, record)))
        .or(record)
}

pub(super) fn is_later(note: &JobEvent, record: &JobEvent) -> bool {
    record.period != note.period && record.time < note.time
}

pub(super) fn event_of(run: &JobRun) -> Option<JobEvent> {
    Some(JobEvent {
        outcome: match run.state {
            JobState::Running => JobOutcome::Running,
            JobState::Done => JobOutcome::Done,
            JobState::Started => JobOutcome::Started,
            JobState::Failed => JobOutcome::Failed(JobFailure::Error),
        },
        period: run.period.clone(),
        time: SystemTime::try_from(run.since.parse::<jiff::Timestamp>().ok()?).ok()?,
        duration: None,
        label: run.label.clone(),
    })
}

impl DistributedLock {
    /// The last success, the last failure, and the last start or skip of a job with
    /// [`once_per`](Self::once_per). Takes at most five operation timeouts.
    ///
    /// A job writes its history in the background, so the end of a run can appear a few round trips
    /// after its call has returned. A [shutdown](crate::Locks::shutdown) waits for that.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// match locks.lock("backup").job_history().await?.latest() {
    ///     Some(event) => println!("{}: {}", event.period, event.outcome),
    ///     None => println!("the backup has never run"),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn job_history(&self) -> Result<JobHistory, LockError> {
        self.check()?;
        // If the key is too long for notes, no job can have run under it.
        if self.note(crate::jobs::notes::RUNNING).is_err() {
            return self.status().await.map(|_| JobHistory::default());
        }
        let read = async || {
            let stored = self.read_notes(&Records::KEYS).await?;
            Ok::<_, LockError>(Records::parse(&stored))
        };
        // Read these before the lock, so that a run that starts in between does not look dead.
        let (mut records, starts) = try_join(read(), self.read_starts_if_any()).await?;
        let StoredRuns { runs, holder } = self.read_runs().await?;
        // Read again, so that a run that finished since the first read does not look dead.
        if let Some(start) = records.open_start() {
            let again = read().await?;
            if again.start.as_ref().is_none_or(|it| it.run == start.run) {
                records = again;
            } else {
                records = Records {
                    start: None,
                    ..again
                };
            }
        }
        let history = JobHistory::new(&records, &runs, holder.as_ref());
        Ok(history.with_starts(&starts, holder.is_some()))
    }

    /// The last run that has recorded a success or a failure. `None` also if the store fails.
    pub(crate) async fn last_result(&self) -> Option<JobEvent> {
        let stored = self.read_notes(&[SUCCESS, FAILURE]).await.ok()?;
        let records = stored.iter().flatten().filter_map(Record::parse);
        records
            .map(|record| record.event)
            .max_by_key(JobEvent::began)
    }

    /// Deletes the [history](Self::job_history) of a retired job, so that monitors no longer see
    /// it. Returns whether there was one.
    ///
    /// A period that is done stays done, and its starts stay counted. So the history still shows
    /// these runs until the end of the next period, and shows any failure as `JobFailure::Error`.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// locks.lock("old-backup").forget_job_history().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a part of the history may be left. You may call it again.
    pub async fn forget_job_history(&self) -> Result<bool, LockError> {
        let timeout = ResolvedOptions::new(self.options())?.op_timeout();
        let mut deleted = HashSet::new();
        // Delete the start first, because without its result it would look like a run that died.
        for kind in Records::KEYS.into_iter().rev() {
            let record = self.note(kind)?;
            // A quorum member can have an older record, which appears once the newer one is
            // deleted.
            while let Some(label) = record.status().await?.and_then(|it| it.label)
                && deleted.insert(label.clone())
            {
                let owner = owner_with(&label);
                let release = self
                    .store()
                    .release(record.key(), &owner, Budget::of(timeout));
                release.await.into_result(self.key())?;
            }
        }
        Ok(!deleted.is_empty())
    }
}
