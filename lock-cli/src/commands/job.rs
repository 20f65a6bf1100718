//! The part of `status --all` that describes a lock's scheduled job.

use fencelock::backend::kit::Quoted;
use fencelock::{DistributedLock, JobRun, JobState, LockError, LockKey, Locks};
use serde_json::{Value, json};

use crate::commands::prefix::{options, other_splits};
use crate::failure::Failure;
use crate::log;

/// The usual last characters of a prefix, and how many prefixes [`Job::suggest_prefix`] tries.
const SEPARATORS: [char; 2] = [':', '/'];
const MAX_PREFIXES: usize = 4;

/// The stored state of a job. It is empty for most locks.
#[derive(Default)]
pub(crate) struct Job {
    /// The runs of a `--once-per` job, oldest first.
    runs: Vec<JobRun>,
    /// Whether an `--every` job has finished, and its lock is only kept for the rest of the
    /// interval.
    is_only_kept: bool,
}

impl Job {
    /// Reads the state. An error is only logged, because the user may have permission to read the
    /// lock but not the job's notes.
    pub(crate) async fn read(lock: &DistributedLock) -> Self {
        let read = async {
            let runs = lock.job_runs().await?;
            let is_only_kept = fencelock::__cli::is_only_kept(lock).await?;
            Ok::<_, LockError>(Self { runs, is_only_kept })
        };
        read.await.unwrap_or_else(|error| {
            let cause = Failure::from(error);
            log::say(&format_args!("cannot read the job's runs: {cause}"));
            Self::default()
        })
    }

    /// Whether the store has a note of a job under this key.
    pub(crate) fn is_known(&self) -> bool {
        !self.runs.is_empty() || self.is_only_kept
    }

    /// If `key` has no runs, tries other ways to split it into prefix and name, and prints the
    /// options that find the job. The keys of a job's notes depend on that split, but `list` prints
    /// whole keys.
    pub(crate) async fn suggest_prefix(&self, locks: &Locks, key: &LockKey) {
        if self.is_known() {
            return;
        }
        let splits = other_splits(key);
        let splits =
            splits.filter(|it| it.prefix().is_empty() || it.prefix().ends_with(SEPARATORS));
        for split in splits.take(MAX_PREFIXES) {
            let lock = locks.clone().with_prefix(split.prefix()).lock(split.name());
            if lock.job_runs().await.is_ok_and(|runs| !runs.is_empty()) {
                return log::say(&format_args!(
                    "this job has another prefix: to see its runs, use {}",
                    options(&split)
                ));
            }
        }
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let run = |run: &JobRun| {
            let by = run
                .label
                .as_deref()
                .map(|it| format!(", by {}", Quoted(it)));
            let (period, by) = (&run.period, by.unwrap_or_default());
            let when = if run.state == JobState::Running {
                "since"
            } else {
                "at"
            };
            format!("job for {period}: {} {when} {}{by}", run.state, run.since)
        };
        let kept = "job: done, and the lock is only kept until it expires";
        let kept = self.is_only_kept.then(|| kept.to_owned());
        self.runs.iter().map(run).chain(kept).collect()
    }

    /// Adds its fields to the object of `status --all --json`.
    pub(crate) fn add_to(&self, mut json: Value) -> Value {
        let run = |run: &JobRun| {
            json!({
                "period": run.period,
                "state": run.state.to_string(),
                "since": run.since,
                "label": run.label,
            })
        };
        if let Some(fields) = json.as_object_mut() {
            fields.insert("runs".to_owned(), self.runs.iter().map(run).collect());
            fields.insert("only_kept".to_owned(), self.is_only_kept.into());
        }
        json
    }
}
