//! The history of a job.

use std::fmt::Display;
use std::hash::Hash;
use std::time::{Duration, SystemTime};

use lock_core::{
    DistributedLock, JobEvent, JobFailure, JobHistory, JobOutcome, LockError, PeriodGuard,
};

use crate::{sends, spawns};

types! {
    JobEvent: Clone, Eq;
    JobFailure: Copy, Display, Eq, Hash;
    JobHistory: Clone, Default, Eq;
    JobOutcome: Copy, Display, Eq, Hash;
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
        last_start: Option<JobEvent>,
    }
}

functions! { JobHistory { latest: fn(&JobHistory) -> Option<&JobEvent>, } }

fn futures(lock: &DistributedLock, guard: PeriodGuard, cause: JobFailure) {
    sends::<Result<JobHistory, LockError>>(lock.job_history());
    spawns::<()>(guard.failed_with(cause));
}
