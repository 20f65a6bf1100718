//! What fencelock exports: all of lock-core, and what each feature adds.

use fencelock::{MAX_KEY_BYTES, MAX_LABEL_BYTES, MAX_TOKENS, MAX_TTL, MIN_TTL};

use crate::implemented::Outside;
use crate::returns;

types! {
    Outside: fencelock::ForceRelease, fencelock::Lock, fencelock::LockBackend, fencelock::LockName;
    Outside: fencelock::Observer, fencelock::Wakeup, fencelock::Wakeups;
    Outside: fencelock::BlockingBackend, fencelock::LockProvider;
    fencelock::Threaded<Outside>: fencelock::LockBackend;
    fencelock::Observed<Outside>: fencelock::LockBackend;
}

const _: (u16, [usize; 2]) = (MAX_TOKENS, [MAX_KEY_BYTES, MAX_LABEL_BYTES]);
const _: [std::time::Duration; 2] = [MIN_TTL, MAX_TTL];

same! {
    fencelock, lock_core:
    AcquireRequest<'_>, Attempt, BackendCall<'_>, BackendError, BackendErrorKind, Busy,
    Capabilities, Deadline, Delays, DistributedLock, Fence, FencingRange, FencingToken, Forced,
    Grant, GuardPolicy, Holder, KeyHasher, LockError, LockGuard, LockKey, LockOptions, Locks,
    LossHandle, LossReason, Moment, NameWriter<'_>, Owner, Ownership, PassingOn, Place, Released,
    Renew, RenewRequest<'_>, RenewalPolicy, RetryPolicy, StaleToken, Ticket,
    Election, Leader, LeaderWatch, LocalHandoff, LockSet, LockSetGuard, Quorum, Term, Candidate,
    AnyLock, AnyLockGuard, CandidateObserver, CheckStatement, CurrentLeader, LockSpec,
}

/// The module `backend`.
mod for_authors {
    use fencelock::backend;
    use lock_core::backend::{self as of_core, force};

    use crate::implemented::Outside;

    same! {
        backend, lock_core:
        AcquireRequest<'_>, Attempt, BackendCall<'_>, BackendError, BackendErrorKind, Busy,
        Capabilities, Deadline, Delays, FencingRange, Forced, Grant, KeyHasher, LockKey, Moment,
        NameWriter<'_>, Owner, Ownership, Place, Renew, RenewRequest<'_>, StaleToken,
    }
    same! { backend, of_core: BackendErrorCause, Role, SharedRuntime }
    same! {
        backend, force:
        Age, Finding, ForceCondition, ForceOutcome, ForcedHolders, HolderDetails, LockDetails,
        Verdict, WaiterDetails,
    }

    types! {
        Outside: backend::BlockingBackend, backend::ForceRelease, backend::LockBackend;
        Outside: backend::LockName, backend::Observer, backend::Wakeup, backend::Wakeups;
        backend::Observed<Outside>: backend::LockBackend;
        backend::Threaded<Outside>: backend::LockBackend;
    }

    const _: (u16, u32) = (backend::MAX_TOKENS, backend::UNLIMITED);
    const _: [usize; 2] = [backend::MAX_KEY_BYTES, backend::MAX_LABEL_BYTES];
    const _: [std::time::Duration; 2] = [backend::MIN_TTL, backend::MAX_TTL];
}

const _: [fn() -> String; 2] = [fencelock::process_label, lock_core::process_label];

#[cfg(feature = "calendar")]
same! {
    fencelock, lock_core:
    JobEnd, JobEvent, JobFailure, JobHandle, JobHistory, JobOutcome, JobRun, JobStarts, JobState,
    OncePer, Per, Period, PeriodGuard,
}

fn with_lock() {
    returns::<Result<(), fencelock::LockError>>(fencelock::with_lock("name", async |_| Ok(())));
}

#[cfg(feature = "blocking")]
const _: fn(fencelock::blocking::Locks) -> lock_core::blocking::Locks = |same| same;

#[cfg(feature = "mock")]
mod mock {
    use fencelock::mock::{guard, mockall};

    same! { fencelock, lock_core: MockLock, MockLockBackend, MockLockProvider }

    fn functions() -> mockall::Sequence {
        crate::returns::<Result<fencelock::LockGuard, fencelock::LockError>>(guard("name"));
        mockall::Sequence::new()
    }
}

#[cfg(feature = "test-util")]
const _: fn(std::time::Duration) = fencelock::suspend;

#[cfg(feature = "memory")]
same! { fencelock, lock_memory: MemoryBackend }

#[cfg(feature = "redis")]
mod redis {
    same! { fencelock, lock_redis: RedisBackend, RedisBackendBuilder }
    const _: fn(&str) -> String = fencelock::prefix::shed_lock;
    const _: fn(fencelock::redis::Client) -> lock_redis::redis::Client = |same| same;
}

#[cfg(feature = "fred")]
mod fred {
    same! { fencelock, lock_fred: FredBackend, FredBackendBuilder }
    const _: fn(&str) -> String = fencelock::prefix::shed_lock;
    const _: fn(fencelock::fred::clients::Client) -> lock_fred::fred::clients::Client = |same| same;
}

#[cfg(feature = "postgres")]
mod postgres {
    use fencelock::tokio_postgres as ours;
    use lock_postgres::tokio_postgres as theirs;

    same! { fencelock, lock_postgres: LockCheck, PostgresBackend }
    same! { ours, theirs: Client }

    #[cfg(feature = "postgres-deadpool")]
    const _: fn(fencelock::deadpool_postgres::Pool) -> lock_postgres::deadpool_postgres::Pool =
        |same| same;
}
