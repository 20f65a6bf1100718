//! Reads the history of a job: its records, completed by its notes.
//!
//! The notes say whether a start without a result still runs. They also show the runs of version
//! 0.1.2, which writes no records, and runs whose record could not be written.

use std::collections::HashSet;
use std::time::SystemTime;

use futures_util::future::try_join;

use super::event::{JobEvent, JobFailure, JobOutcome};
use super::record::{FAILURE, Record, Records, SUCCESS, owner_with};
use crate::api::lock::DistributedLock;
use crate::engine::client::Budget;
use crate::jobs::notes::{JobRun, JobState};
use crate::policy::ResolvedOptions;
use crate::types::error::LockError;
use crate::types::holder::Holder;

/// What the store keeps about the past of a job, to answer "why did it not run?". Returned by
/// [`DistributedLock::job_history`].
///
/// Each event is kept for 30 days, or for 62 days in a monthly job, unless a later one replaces it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobHistory {
    /// The run that is under way.
    pub running: Option<JobEvent>,
    /// The last run that has succeeded.
    pub last_success: Option<JobEvent>,
    /// The last run that has failed. A later success does not remove it.
    pub last_failure: Option<JobEvent>,
    /// The last run with its outcome, or the call after it that has found the lock busy.
    pub last_start: Option<JobEvent>,
}

impl JobHistory {
    /// The event that describes the job now. `None` if the store knows of no call.
    #[must_use]
    pub fn latest(&self) -> Option<&JobEvent> {
        let ended = [&self.last_failure, &self.last_success, &self.last_start];
        let newest = ended
            .into_iter()
            .flatten()
            .max_by_key(|event| event.began())?;
        // A success is the end of its period, whatever the clocks of other machines say.
        let success = self.last_success.as_ref();
        let success = success.filter(|success| success.period == newest.period);
        self.running.as_ref().or(success).or(Some(newest))
    }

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
        };
        if history.last_start.is_none() {
            let results = records.success.iter().chain(&records.failure);
            history.last_start = results.max_by_key(|it| it.event.began()).map(event);
        }
        if let Some(start) = records.open_start() {
            let is_same = |it: &&JobEvent| it.period == start.event.period;
            let success = history.last_success.as_ref().filter(is_same);
            // A run has no note if that of a dead holder was in its way.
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

/// A run has both a record and a note, and the record says more. So the note counts only if it is
/// of a later period.
fn later(record: Option<JobEvent>, note: Option<JobEvent>) -> Option<JobEvent> {
    let is_later = |note: &JobEvent| {
        let mut record = record.iter();
        record.all(|record| record.period != note.period && record.time < note.time)
    };
    note.filter(is_later).or(record)
}

fn event_of(run: &JobRun) -> Option<JobEvent> {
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
    /// [`once_per`](Self::once_per). Takes at most four operation timeouts.
    ///
    /// A job writes its history in the background, so the end of a run can appear a few round trips
    /// after its call has returned. A [shutdown](crate::Locks::shutdown) waits for that.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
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
        // No job has a key that is too long for notes.
        if self.note(crate::jobs::notes::RUNNING).is_err() {
            return self.status().await.map(|_| JobHistory::default());
        }
        let read = async || {
            let stored = self.read_notes(&Records::KEYS).await?;
            Ok::<_, LockError>(Records::parse(&stored))
        };
        let mut records = read().await?;
        let (runs, holder) = try_join(self.job_runs(), self.status()).await?;
        // A run that has ended since the first reading has not died.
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
        Ok(JobHistory::new(&records, &runs, holder.as_ref()))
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
    /// The notes stay, so a period that is done stays done. The history still shows their runs
    /// until the end of the next period.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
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
        // The start goes first, because without its result it would count as a run that has died.
        for kind in Records::KEYS.into_iter().rev() {
            let record = self.note(kind)?;
            // A member of a quorum can have an older record, which shows after the newer one.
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
