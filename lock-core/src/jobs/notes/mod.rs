//! Notes: the entries in the store that record the state of a job's runs.
//!
//! A note is an ordinary lock under a helper key, so it works on every store. Its label is
//! `STATE PER NAME TIME [LABEL]`, as in `done day 2027-03-28 2027-03-28T01:00:05Z web-1:4711`. A
//! job has a fixed number of these keys, because some stores keep a record for each key forever.

pub(super) mod starts;
pub(super) mod writer;

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;

use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::engine::client::{Budget, ReadTimeout};
use crate::jobs::calendar::period::Period;
use crate::policy::ResolvedOptions;
use crate::runtime::boxed::boxed;
use crate::runtime::duration::divide;
use crate::types::error::LockError;
use crate::types::holder::{DisputedNotes, Holder};
use crate::types::label::shortened;
use crate::types::owner::MAX_LABEL_BYTES;

/// The keys for periods that are done. A note lasts into the next period, and a clock may be ahead.
/// So one job needs three keys, and two jobs with different period lengths can share a lock.
pub(crate) const USED_UP: &[&str] = &["done1", "done2", "done3", "done4", "done5", "done6"];
/// The keys that a job uses if no other job shares its lock.
pub(crate) const USUALLY_USED_UP: &[&str] = USED_UP.split_at(3).0;
/// How many keys, counted from the end, a past period may use. The others are reserved for current
/// periods.
const FOR_PAST_PERIODS: usize = 4;
/// The keys for the first failure of this period and of the one before.
pub(crate) const FAILED: &[&str] = &["failed1", "failed2"];
/// The key of the marker that a job holds in addition to its lock while it runs.
pub(crate) const RUNNING: &str = "running";
/// The key of the note that marks a lock as kept after its work is done. It expires with the lock.
pub(crate) const KEPT: &str = "kept";

/// By how much the remaining times of a lock and of its note [`KEPT`] may differ.
const KEPT_TOLERANCE: Duration = Duration::from_secs(5);

/// The state of a run of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// The job holds its lock.
    Running,
    /// The job has succeeded.
    Done,
    /// The job has started with [`any_result`](crate::OncePer::any_result), which marks its period
    /// as done.
    Started,
    /// The job has failed, or has lost its lock. It may run again. This state is not recorded if
    /// the process dies, or if the body of a single call panics.
    Failed,
}

impl JobState {
    /// In the order in which they can follow each other within a second.
    const ALL: [Self; 4] = [Self::Started, Self::Failed, Self::Done, Self::Running];

    const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Started => "started",
            Self::Failed => "failed",
        }
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What the store knows about a run of a job. Returned by [`DistributedLock::job_runs`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRun {
    /// The state of the run.
    pub state: JobState,
    /// Its period, as a [`Period`] prints: `day 2027-03-28`.
    pub period: String,
    /// When it entered this state, by the clock of its machine: `2027-03-28T01:00:05Z`.
    pub since: String,
    /// The label of its lock. A long label is truncated.
    pub label: Option<String>,
}

impl JobRun {
    pub(crate) fn parse(note: &Holder) -> Option<Self> {
        let mut words = note.label.as_deref()?.splitn(5, ' ');
        let state = words.next()?;
        Some(Self {
            state: JobState::ALL.into_iter().find(|it| it.name() == state)?,
            period: format!("{} {}", words.next()?, words.next()?),
            since: words.next()?.to_owned(),
            label: words.next().map(str::to_owned),
        })
    }

    /// Whether this is a run of `period`.
    #[must_use]
    pub fn is_of(&self, period: &Period) -> bool {
        self.period == period.to_string()
    }
}

/// The runs that the notes of a job show, oldest first, and the holder of its lock.
pub(crate) struct StoredRuns {
    pub(crate) runs: Vec<JobRun>,
    pub(crate) holder: Option<Holder>,
}

/// The result of searching keys for a period's note: the note exists, or a key is free for it, or
/// neither.
pub(crate) enum Found {
    Noted,
    Room(&'static str),
    NoRoom,
}

impl DistributedLock {
    /// The runs of a job with [`once_per`](Self::once_per) that the store knows, oldest first: the
    /// one in progress, and the successes and first failures of this period and the one before.
    /// Takes at most two operation timeouts.
    ///
    /// # Errors
    ///
    /// As for [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// for run in locks.lock("backup").job_runs().await? {
    ///     println!("{}: {} since {}", run.period, run.state, run.since);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn job_runs(&self) -> Result<Vec<JobRun>, LockError> {
        Ok(self.read_runs().await?.runs)
    }

    /// Reads the lock first. A run writes its note before its release, so a run that ends meanwhile
    /// shows as running or as ended.
    pub(crate) async fn read_runs(&self) -> Result<StoredRuns, LockError> {
        let holder = self.status().await?;
        let mut keys = [USED_UP, FAILED].concat();
        // The `running` marker can outlive the lock by a ttl, so read it only if the lock is held.
        keys.extend(holder.is_some().then_some(RUNNING));
        // If the key is too long for notes, no job can have run under it.
        keys.retain(|key| self.key.__helper(key).is_some());
        let notes = self.read_notes(&keys).await?;
        let mut runs: Vec<_> = notes.iter().flatten().filter_map(JobRun::parse).collect();
        runs.sort_by_key(|run| {
            let rank = JobState::ALL.iter().position(|state| *state == run.state);
            (run.since.clone(), rank)
        });
        Ok(StoredRuns { runs, holder })
    }

    /// See [`crate::__cli::note_as_kept`].
    pub(crate) async fn note_as_kept(&self) -> Result<(), LockError> {
        let Some(holder) = self.status().await? else {
            return Ok(());
        };
        let note = self.note(KEPT)?.with_label(kept_label(&holder));
        let time = holder.remaining.unwrap_or_default();
        note.try_acquire().await?.keep_for(time).await
    }

    /// See [`crate::__cli::is_only_kept`].
    pub(crate) async fn is_only_kept(&self) -> Result<bool, LockError> {
        let (Some(holder), Ok(note)) = (self.status().await?, self.note(KEPT)) else {
            return Ok(false);
        };
        // A note can outlive a lock that was force-released, and must not apply to the next holder.
        let note = note.status().await?.unwrap_or_default();
        let times = note.remaining.zip(holder.remaining);
        Ok(note.label == Some(kept_label(&holder))
            && times.is_some_and(|(note, lock)| note.abs_diff(lock) <= KEPT_TOLERANCE))
    }

    pub(crate) fn note(&self, kind: &str) -> Result<Self, LockError> {
        self.helper(kind, "the notes of a job")
    }

    /// Reads notes for display. If the members of a quorum disagree, returns the note that expires
    /// last.
    pub(crate) async fn read_notes(&self, keys: &[&str]) -> Result<Vec<Option<Holder>>, LockError> {
        let newest = |answer: Answer| {
            let note = shown_by(&answer)
                .iter()
                .max_by_key(|it| it.remaining)
                .cloned();
            note.map_or(answer, |note| Ok(Some(note)))
        };
        let answers = self
            .read_each(keys, ReadTimeout::Usual, Duration::ZERO)
            .await;
        answers.into_iter().map(newest).collect()
    }

    async fn read_each(
        &self,
        keys: &[&str],
        timeout: ReadTimeout,
        time_to_spare: Duration,
    ) -> Vec<Answer> {
        let reads = keys
            .iter()
            .map(|key| async { self.note(key)?.inspect(timeout, time_to_spare).await });
        let mut answers = join_all(reads).await;
        for answer in &mut answers {
            // The caller knows only the key of the job.
            if let Err(
                LockError::Backend { key, .. }
                | LockError::Unknown { key, .. }
                | LockError::Closed { key },
            ) = answer
            {
                key.clone_from(&self.key);
            }
        }
        answers
    }

    /// Looks for a note of `period` under `keys`, with the arguments of
    /// [`admit_read`](Self::admit_read). One such note is enough, whatever the other reads return.
    pub(crate) async fn find_note(
        &self,
        keys: &[&'static str],
        period: &Period,
        timeout: ReadTimeout,
        time_to_spare: Duration,
    ) -> Result<Found, LockError> {
        let is_noted = |answer: &Answer| {
            let mut runs = shown_by(answer).iter().filter_map(JobRun::parse);
            runs.any(|run| run.is_of(period))
        };
        let answers = loop {
            let answers = self.read_each(keys, timeout, time_to_spare).await;
            match answers
                .iter()
                .zip(keys)
                .find(|(answer, _)| is_noted(answer))
            {
                None => break answers,
                Some((_, key)) if boxed(self.release_taken_back(key)).await? => {}
                Some(_) => return Ok(Found::Noted),
            }
        };
        let notes: Vec<_> = answers.into_iter().collect::<Result<_, _>>()?;
        let reserved = if period.is_past {
            keys.len().saturating_sub(FOR_PAST_PERIODS)
        } else {
            0
        };
        let left = |note: &Holder| note.remaining.unwrap_or(Duration::MAX);
        let room = notes
            .iter()
            .map(|note| note.as_ref().map(left))
            .zip(keys)
            .skip(reserved)
            .min();
        // The oldest note expires just when the next period begins. The writer waits for that.
        let room = room.filter(|(left, _)| *left < Some(divide(self.options().ttl(), 4)));
        Ok(room.map_or(Found::NoRoom, |(_, key)| Found::Room(key)))
    }

    /// Releases the notes under `key` that this process has withdrawn, and returns whether there
    /// were any. The caller must then read again, because it may have seen one of them.
    ///
    /// No run may use such a note: its cleanup would remove it, and let another replica run again.
    async fn release_taken_back(&self, key: &str) -> Result<bool, LockError> {
        let (note, store) = (self.note(key)?, self.store());
        let timeouts = ResolvedOptions::new(self.options())?.timeouts();
        let owners = store.workload.taken_back_notes.owners_of(note.key());
        for owner in &owners {
            let budget = Budget::of(store.adaptive_timeout(timeouts));
            let outcome = store.release(note.key(), owner, budget).await;
            outcome.into_result(self.key())?;
            store.workload.taken_back_notes.remove(owner);
        }
        Ok(!owners.is_empty())
    }

    /// Whether one of `keys` shows that `period` is done. Returns `false` if the store fails.
    pub(crate) async fn has_note(
        &self,
        keys: &[&'static str],
        period: &Period,
        time_to_spare: Duration,
    ) -> bool {
        let found = self
            .find_note(keys, period, ReadTimeout::Usual, time_to_spare)
            .await;
        matches!(found, Ok(Found::Noted))
    }

    /// The note of the run in progress, if there is one.
    pub(crate) async fn running_job(&self, time_to_spare: Duration) -> Option<JobRun> {
        let note = self.note(RUNNING).ok()?;
        JobRun::parse(
            &note
                .inspect(ReadTimeout::Usual, time_to_spare)
                .await
                .ok()??,
        )
    }

    /// Acquires the `running` marker for `period`. It is only informational, so a failure is not an
    /// error.
    pub(crate) async fn note_as_running(&self, period: &Period) -> Option<LockGuard> {
        let note = self
            .labelled_note(RUNNING, JobState::Running, period)
            .ok()?;
        // The marker of a dead holder expires shortly after its lock.
        let wait = ResolvedOptions::new(self.options()).ok()?.op_timeout();
        let marker = note.with_wait(wait).acquire().await;
        marker.ok().map(LockGuard::without_notice)
    }

    pub(crate) fn labelled_note(
        &self,
        key: &str,
        state: JobState,
        of: &Period,
    ) -> Result<Self, LockError> {
        let mut label = format!("{state} {of} {}", of.timestamp());
        if let Some(own) = self.options().label() {
            label = shortened(format!("{label} {own}"), MAX_LABEL_BYTES);
        }
        Ok(self.note(key)?.with_label(label))
    }
}

type Answer = Result<Option<Holder>, LockError>;

/// The notes that a read saw. If the members of a quorum have different notes, the read fails, and
/// its error contains them.
fn shown_by(answer: &Answer) -> &[Holder] {
    match answer {
        Ok(note) => note.as_slice(),
        Err(LockError::Backend { source, .. } | LockError::Unknown { source, .. }) => {
            DisputedNotes::of(source)
        }
        Err(_) => &[],
    }
}

/// The label of the note [`KEPT`] for this holder. It has no token, which a store may forget
/// during a long period.
fn kept_label(holder: &Holder) -> String {
    let label = holder.label.as_deref().unwrap_or_default();
    shortened(format!("kept {label}"), MAX_LABEL_BYTES)
}
