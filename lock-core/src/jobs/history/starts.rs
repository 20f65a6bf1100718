//! How much of its limit on starts a job has used.

use crate::jobs::notes::starts::StoredStart;

/// The counted starts of one period: see [`with_max_starts`](crate::OncePer::with_max_starts).
/// Part of a [`JobHistory`](crate::JobHistory).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStarts {
    /// The period, as a [`Period`](crate::Period) prints: `day 2027-03-28`.
    pub period: String,
    /// The number of starts, including a run that is in progress or has succeeded.
    pub count: u32,
    /// The limit. If the processes that started the job have different limits, it is the highest.
    pub limit: u32,
}

impl JobStarts {
    /// Those of `starts` that belong to `period`. Returns `None` if there are none.
    pub(super) fn of(period: &str, starts: &[StoredStart]) -> Option<Self> {
        let starts = starts.iter().filter(|start| start.run.period == period);
        Some(Self {
            period: period.to_owned(),
            limit: starts.clone().map(|start| start.limit).max()?,
            count: u32::try_from(starts.count()).unwrap_or(u32::MAX),
        })
    }
}
