//! The counted starts of a job with [`with_max_starts`](crate::OncePer::with_max_starts).
//!
//! Each start is one holder of a shared lock under the helper key [`STARTS`]. Its label has the
//! format of a note (see `jobs/notes/mod.rs`), with the limit after the time:
//! `started day 2027-03-28 2027-03-28T01:00:05Z 3 web-1`. The entries of all periods share this
//! key, and each counts only for the period that it names.
//!
//! An entry expires at the same time as a note that records a success in its period. So a machine
//! still finds the entry if it starts the period's run as late as possible, and its clock is
//! behind.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;

use super::writer::NoteWriter;
use super::{JobRun, JobState};
use crate::api::lock::DistributedLock;
use crate::engine::client::ReadTimeout;
use crate::jobs::calendar::period::Period;
use crate::runtime::clock::Deadline;
use crate::runtime::shield::Shield;
use crate::types::error::LockError;
use crate::types::holder::Holder;
use crate::types::label::shortened;
use crate::types::owner::MAX_LABEL_BYTES;

pub(crate) const STARTS: &str = "starts";

/// A start that the store has counted.
#[derive(Debug)]
pub(crate) struct StoredStart {
    pub(crate) run: JobRun,
    /// The limit of the process that has started the run.
    pub(crate) limit: u32,
}

impl StoredStart {
    fn parse(entry: &Holder) -> Option<Self> {
        let mut run = JobRun::parse(entry)?;
        let rest = run.label.take()?;
        let mut words = rest.splitn(2, ' ');
        let limit = words.next()?.parse().ok()?;
        run.label = words.next().map(str::to_owned);
        Some(Self { run, limit })
    }
}

/// The starts of one period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CountedStarts {
    pub(crate) count: u32,
    /// The time of the latest one, in whole seconds and by the clock of its machine.
    pub(crate) latest: Option<Timestamp>,
}

impl CountedStarts {
    pub(crate) fn of(period: &Period, starts: &[StoredStart]) -> Self {
        let starts = starts.iter().filter(|start| start.run.is_of(period));
        Self {
            count: u32::try_from(starts.clone().count()).unwrap_or(u32::MAX),
            latest: starts
                .filter_map(|start| start.run.since.parse().ok())
                .max(),
        }
    }
}

impl DistributedLock {
    /// The counted starts of all periods, with the arguments of [`admit_read`](Self::admit_read).
    pub(crate) async fn read_starts(
        &self,
        timeout: ReadTimeout,
        time_to_spare: Duration,
    ) -> Result<Vec<StoredStart>, LockError> {
        let list = self.note(STARTS)?;
        let (budget, runtime) = self.admit_read(timeout, time_to_spare).await?;
        let read = async move { list.store().inspect_all(list.key(), budget).await };
        let details = Shield::new(&runtime, read).await.into_result(self.key())?;
        if details.more_holders > 0 {
            return Err(LockError::Unsupported {
                key: self.key().clone(),
                what: format!("counting more than {} starts", details.holders.len()),
            });
        }
        let entries = details.holders.iter().map(|entry| &entry.holder);
        Ok(entries.filter_map(StoredStart::parse).collect())
    }

    /// Like [`read_starts`](Self::read_starts), for a job that may have no limit. Such a job costs
    /// only a plain read, which each store supports and each user of the job may send.
    pub(crate) async fn read_starts_if_any(&self) -> Result<Vec<StoredStart>, LockError> {
        if !self.store().capabilities.shared
            || self
                .read_notes(&[STARTS])
                .await?
                .iter()
                .all(Option::is_none)
        {
            return Ok(Vec::new());
        }
        self.read_starts(ReadTimeout::Usual, Duration::ZERO).await
    }
}

/// The entry of one start of this process. Dropping it before [`begin_run`](Self::begin_run)
/// releases the entry in the background, because the body has not started.
pub(crate) struct StartEntry {
    writer: NoteWriter,
    has_run: bool,
}

impl StartEntry {
    /// Adds a start to the count of `period`, and retries failed requests until `last_try`.
    pub(crate) async fn write(
        job: &DistributedLock,
        period: &Period,
        limit: u32,
        last_try: Deadline,
    ) -> Result<Self, LockError> {
        let label = match job.options().label() {
            Some(own) => shortened(format!("{limit} {own}"), MAX_LABEL_BYTES),
            None => limit.to_string(),
        };
        let job = job.clone().with_label(label);
        let mut entry = Self {
            writer: NoteWriter::new(&job, STARTS, JobState::Started, period)?.shared(),
            has_run: false,
        };
        entry.writer.write_completely(last_try).await?;
        Ok(entry)
    }

    /// From here on, the start stays counted unless it is [given back](Self::give_back).
    pub(crate) fn begin_run(mut self) -> Self {
        self.has_run = true;
        self
    }

    /// Releases the entry, and waits for the first response. A failed release is retried in the
    /// background.
    pub(crate) async fn give_back(mut self) {
        self.writer.remove().await;
    }
}

impl Drop for StartEntry {
    fn drop(&mut self) {
        if !self.has_run {
            self.writer.take_back();
        }
    }
}

impl fmt::Debug for StartEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartEntry").finish_non_exhaustive()
    }
}
