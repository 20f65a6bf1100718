//! What `status --all` says about the scheduled job of a lock.

use fencelock::backend::kit::Quoted;
use fencelock::{DistributedLock, JobRun, JobState, LockError};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::log;

/// The notes about a job. Most locks have none.
#[derive(Default)]
pub(crate) struct Job {
    /// Those of `--once-per`, oldest first.
    runs: Vec<JobRun>,
    /// The job of `--every` is done, and only keeps the lock.
    is_only_kept: bool,
}

impl Job {
    /// An error is no failure of the command: a user may have the permission for the lock alone.
    pub(crate) async fn read(lock: &DistributedLock) -> Self {
        let read = async {
            let (runs, is_only_kept) = (lock.job_runs().await?, lock.is_only_kept().await?);
            Ok::<_, LockError>(Self { runs, is_only_kept })
        };
        read.await.unwrap_or_else(|error| {
            let cause = Failure::from(error);
            log::say(&format_args!("the runs of a job are unknown: {cause}"));
            Self::default()
        })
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
