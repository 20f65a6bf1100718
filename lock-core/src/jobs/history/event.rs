//! One call of a job, as its history shows it.

use std::fmt;
use std::time::{Duration, SystemTime};

/// A run of a job, or a call that skipped it. Part of a [`JobHistory`](crate::JobHistory).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobEvent {
    /// How the call ended.
    pub outcome: JobOutcome,
    /// Its period, as a [`Period`](crate::Period) prints: `day 2027-03-28`.
    pub period: String,
    /// When it ended, by the clock of its machine. If the end is unknown, this is when it started.
    pub time: SystemTime,
    /// How long the body ran. `None` if the end is unknown, or if the store has only the run's
    /// note.
    pub duration: Option<Duration>,
    /// The label of its lock, such as the host and the process. A long label is truncated.
    pub label: Option<String>,
}

impl JobEvent {
    /// When the call has started, as far as that is known.
    pub(crate) fn began(&self) -> SystemTime {
        let began = self.time.checked_sub(self.duration.unwrap_or_default());
        began.unwrap_or(self.time)
    }
}

/// How a call of a job ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobOutcome {
    /// The job is still running.
    Running,
    /// The job has succeeded.
    Done,
    /// The job has started, and has not succeeded.
    Failed(JobFailure),
    /// The job did not start, because its lock was held by the run of another period or by another
    /// user of the lock.
    Skipped,
    /// The job started with [`any_result`](crate::OncePer::any_result), and recorded nothing else.
    /// It crashed early, or the store has only the run's note.
    Started,
}

/// Why a run of a job has not succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobFailure {
    /// The body returned an error. The store does not keep its message, which may contain secrets.
    Error,
    /// The job's process exited with this code.
    ExitCode(i32),
    /// The job's process was terminated by the signal with this number.
    Signal(i32),
    /// The lock was lost.
    Lost,
    /// The body panicked.
    Panic,
    /// The call or its guard was dropped, a shutdown ended it, or the body returned an error after
    /// it saw the [stop signal](crate::PeriodGuard::stopped).
    Cancelled,
    /// The run recorded no result: its process was killed, its machine died, or the store was
    /// unreachable.
    NoResult,
    /// The run reached the limit of [`hold_at_most`](crate::RenewalPolicy::hold_at_most).
    HeldTooLong,
}

impl fmt::Display for JobOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Running => f.write_str("running"),
            Self::Done => f.write_str("done"),
            Self::Failed(cause) => write!(f, "failed ({cause})"),
            Self::Skipped => f.write_str("skipped (busy lock)"),
            Self::Started => f.write_str("started"),
        }
    }
}

impl fmt::Display for JobFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error => f.write_str("error"),
            Self::ExitCode(code) => write!(f, "exit code {code}"),
            Self::Signal(number) => write!(f, "signal {number}"),
            Self::Lost => f.write_str("lost lock"),
            Self::HeldTooLong => f.write_str("held too long"),
            Self::Panic => f.write_str("panic"),
            Self::Cancelled => f.write_str("cancelled"),
            Self::NoResult => f.write_str("no result"),
        }
    }
}
