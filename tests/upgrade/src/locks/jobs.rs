//! Jobs that run once for each period of the calendar.

use std::fmt::Display;
use std::hash::Hash;
use std::time::{Duration, SystemTime};

use lock_core::{
    DistributedLock, JobRun, JobState, LockError, LockGuard, OncePer, Per, Period, PeriodGuard,
};

use crate::{returns, sends, spawns};

types! {
    JobRun: Clone, Eq;
    JobState: Copy, Display, Eq, Hash;
    OncePer: Clone;
    Per: Copy, Display, Eq, Hash, std::str::FromStr<Err = LockError>;
    Per: TryFrom<Duration, Error = LockError>;
    Period: Clone, Display;
    PeriodGuard: std::ops::Deref<Target = LockGuard>;
}

const _: [Per; 5] = [Per::Minute, Per::Hour, Per::Day, Per::Week, Per::Month];
const _: [Per; 16] = [
    Per::Minutes2,
    Per::Minutes3,
    Per::Minutes4,
    Per::Minutes5,
    Per::Minutes6,
    Per::Minutes10,
    Per::Minutes12,
    Per::Minutes15,
    Per::Minutes20,
    Per::Minutes30,
    Per::Hours2,
    Per::Hours3,
    Per::Hours4,
    Per::Hours6,
    Per::Hours8,
    Per::Hours12,
];
const _: [JobState; 4] = [
    JobState::Running,
    JobState::Done,
    JobState::Started,
    JobState::Failed,
];

fields! { JobRun { state: JobState, period: String, since: String, label: Option<String>, } }

functions! {
    DistributedLock {
        once_per: fn(DistributedLock, Per) -> OncePer,
        once_in: fn(DistributedLock, Period) -> OncePer,
    }
    JobRun { is_of: fn(&JobRun, &Period) -> bool, }
    OncePer {
        any_result: fn(OncePer) -> OncePer,
        with_offset: fn(OncePer, Duration) -> OncePer,
        with_max_retries: fn(OncePer, u32) -> OncePer,
        with_max_starts: fn(OncePer, u32) -> OncePer,
        with_jitter: fn(OncePer, Duration) -> OncePer,
        with_metric_label: fn(OncePer, &'static str) -> OncePer,
    }
    Period {
        now: fn(Per) -> Result<Period, LockError>,
        now_in: fn(Per, &str) -> Result<Period, LockError>,
        at: fn(Per, SystemTime, &str) -> Result<Period, LockError>,
        name: fn(&Period) -> &str,
        remaining: fn(&Period) -> Duration,
    }
    PeriodGuard {
        period: fn(&PeriodGuard) -> &Period,
        check_stop: fn(&PeriodGuard) -> Result<(), LockError>,
    }
}

fn with<T, E: From<LockError>, F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>>(
    job: &OncePer,
    [one, other]: [F; 2],
) {
    returns::<Result<Option<T>, E>>(job.with::<T, E, F>(one));
    returns::<Result<Option<T>, E>>(job.try_with::<T, E, F>(other));
}

fn run<T, E, F: AsyncFnOnce(&PeriodGuard) -> Result<T, E>>(job: &OncePer, [one, other]: [F; 2]) {
    returns::<Result<Option<Result<T, E>>, LockError>>(job.run::<T, E, F>(one));
    returns::<Result<Option<Result<T, E>>, LockError>>(job.try_run::<T, E, F>(other));
}

fn with_time_zone(job: OncePer, zone: impl Into<String>) -> OncePer {
    job.with_time_zone(zone)
}

fn repeat<T, E: Display, F>(job: &OncePer, stop: impl Future, body: F)
where
    F: AsyncFnMut(&PeriodGuard) -> Result<T, E>,
{
    returns::<Result<(), LockError>>(job.repeat(stop, body));
}

fn futures(lock: &DistributedLock, job: &OncePer, [one, other]: [PeriodGuard; 2]) {
    sends::<Result<Vec<JobRun>, LockError>>(lock.job_runs());
    sends::<Result<(), LockError>>(lock.note_as_kept());
    sends::<Result<bool, LockError>>(lock.is_only_kept());
    sends::<Result<Option<PeriodGuard>, LockError>>(job.acquire());
    sends::<Result<Option<PeriodGuard>, LockError>>(job.try_acquire());
    sends::<Result<Option<u8>, LockError>>(job.with(async |_| Ok(1)));
    sends::<Result<Option<u8>, LockError>>(job.try_with(async |_| Ok(1)));
    sends::<Result<Option<Result<u8, ()>>, LockError>>(job.run(async |_| Ok(1)));
    sends::<Result<Option<Result<u8, ()>>, LockError>>(job.try_run(async |_| Ok(1)));
    sends::<Result<(), LockError>>(job.repeat(async {}, async |_| Ok::<_, LockError>(1)));
    sends::<LockError>(one.stopped());
    spawns::<Result<(), LockError>>(one.done());
    spawns::<()>(other.failed());
}

mod spawned {
    use std::time::Duration;

    use fencelock::{DistributedLock, JobEnd, JobFailure, JobHandle, LockError, OncePer};

    types! { JobEnd: Copy, Eq, std::hash::Hash; JobHandle: Clone; }

    const _: [JobEnd; 3] = [JobEnd::Stopped, JobEnd::ShutDown, JobEnd::Cancelled];
    const _: JobFailure = JobFailure::HeldTooLong;

    functions! {
        JobHandle {
            stop: fn(&JobHandle),
            has_ended: fn(&JobHandle) -> bool,
        }
        OncePer { with_latest_start: fn(OncePer, Duration) -> OncePer, }
    }

    fn calls(lock: &DistributedLock, job: OncePer, name: impl Into<String>, state: String) {
        let handle: JobHandle = job
            .with_name(name)
            .spawn(async move |guard| Ok::<_, LockError>(guard.period().name() == state));
        crate::sends::<Result<JobEnd, LockError>>(handle.ended());
        crate::sends::<Result<bool, LockError>>(lock.forget_job_history());
    }
}
