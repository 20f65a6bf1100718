//! The names that lock-core also has in its public modules.

use lock_core::{backend, fencing, force, name, observed, policy, threaded};

use crate::implemented::Outside;

same! {
    backend, lock_core:
    AcquireRequest<'_>, Attempt, BackendError, BackendErrorKind, Busy, Capabilities, Deadline,
    Grant, KeyHasher, LockKey, Moment, Owner, Ownership, Place, Renew, RenewRequest<'_>,
}
same! { fencing, lock_core: Fence, FencingRange, FencingToken, StaleToken }
same! { force, lock_core: Forced }
same! { name, lock_core: NameWriter<'_> }
same! { observed, lock_core: BackendCall<'_> }
same! {
    policy, lock_core:
    Delays, GuardPolicy, LocalHandoff, LockOptions, PassingOn, RenewalPolicy, RetryPolicy,
}

types! {
    Outside: backend::LockBackend, backend::Wakeup, backend::Wakeups, force::ForceRelease;
    Outside: name::LockName, observed::Observer, threaded::BlockingBackend;
    observed::Observed<Outside>: backend::LockBackend;
    threaded::Threaded<Outside>: backend::LockBackend;
}

const _: [usize; 2] = [backend::MAX_KEY_BYTES, backend::MAX_LABEL_BYTES];
const _: u16 = fencing::MAX_TOKENS;
const _: [std::time::Duration; 2] = [policy::MIN_TTL, policy::MAX_TTL];
const _: () = assert!(backend::UNLIMITED == u32::MAX);
