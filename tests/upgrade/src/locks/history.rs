//! The history of a job.

use std::fmt::Display;
use std::hash::Hash;
use std::time::{Duration, SystemTime};

use lock_core::{
    DistributedLock, JobEvent, JobFailure, JobHistory, JobOutcome, JobStarts, LockError,
    PeriodGuard,
};

use crate::{sends, spawns};

types! {
    JobEvent: Clone, Eq;
    JobFailure: Copy, Display, Eq, Hash;
    JobHistory: Clone, Default, Eq;
    JobOutcome: Copy, Display, Eq, Hash;
    JobStarts: Clone, Eq;
}

const _: [JobOutcome; 4] = [
    JobOutcome::Running,
    JobOutcome::Done,
    JobOutcome::Skipped,
    JobOutcome::Started,
];
const _: fn(JobFailure) -> JobOutcome = JobOutcome::Failed;
const _: [JobFailure; 5] = [
    JobFailure::Error,
    JobFailure::Lost,
    JobFailure::Panic,
    JobFailure::Cancelled,
    JobFailure::NoResult,
];
const _: [fn(i32) -> JobFailure; 2] = [JobFailure::ExitCode, JobFailure::Signal];

fields! {
    JobEvent {
        outcome: JobOutcome, period: String, time: SystemTime, duration: Option<Duration>,
        label: Option<String>,
    }
    JobHistory {
        running: Option<JobEvent>, last_success: Option<JobEvent>, last_failure: Option<JobEvent>,
        last_start: Option<JobEvent>, starts: Option<JobStarts>,
    }
    JobStarts { period: String, count: u32, limit: u32, }
}

functions! {
    JobHistory {
        latest: fn(&JobHistory) -> Option<&JobEvent>,
        is_out_of_starts: fn(&JobHistory) -> bool,
    }
}

fn futures(lock: &DistributedLock, guard: PeriodGuard, cause: JobFailure) {
    sends::<Result<JobHistory, LockError>>(lock.job_history());
    spawns::<()>(guard.failed_with(cause));
}
