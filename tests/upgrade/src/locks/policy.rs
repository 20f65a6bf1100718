//! Options and policies.

use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use lock_core::{
    Delays, GuardPolicy, LocalHandoff, LockOptions, MAX_TTL, MIN_TTL, PassingOn, RenewalPolicy,
    RetryPolicy,
};

types! {
    Delays: Clone, Iterator<Item = Duration>, UnwindSafe, RefUnwindSafe;
    GuardPolicy: Copy, Default, Eq, Hash, UnwindSafe, RefUnwindSafe;
    LockOptions: Clone, Default, Eq, UnwindSafe, RefUnwindSafe;
    PassingOn: Copy, Default, Eq, Hash, UnwindSafe, RefUnwindSafe;
    RenewalPolicy: Copy, Default, Eq, Hash, UnwindSafe, RefUnwindSafe;
    RetryPolicy: Copy, Default, Eq, Hash, UnwindSafe, RefUnwindSafe;
}

const _: () = assert!(MIN_TTL.as_millis() <= 10 && MAX_TTL.as_secs() >= 24 * 60 * 60);

functions! {
    LockOptions {
        label: fn(&LockOptions) -> Option<&str>,
    }
    RetryPolicy {
        delays: fn(&RetryPolicy) -> Delays,
        delays_with_seed: fn(&RetryPolicy, u64) -> Delays,
    }
}

fn guard_policies(policy: GuardPolicy) {
    match policy {
        GuardPolicy::Release | GuardPolicy::LeaveToExpire => {}
        _ => {}
    }
}

fn with_label<T: Into<String>>(options: LockOptions, label: T) -> LockOptions {
    options.with_label(label)
}

// Constant functions.

const fn set_options(
    options: LockOptions,
    time: Duration,
    retry: RetryPolicy,
    renewal: RenewalPolicy,
    guard: GuardPolicy,
    passing: PassingOn,
) -> LockOptions {
    options
        .with_ttl(time)
        .with_retry(retry)
        .with_wait(time)
        .with_renewal(renewal)
        .with_guard(guard)
        .with_passing_on(passing)
        .with_op_timeout(time)
        .with_min_validity(time)
        .with_recheck(time)
        .with_local_handoff(passing)
        .with_key_in_logs(true)
}

const fn options(
    options: &LockOptions,
) -> (Duration, RetryPolicy, RenewalPolicy, GuardPolicy, PassingOn) {
    (
        options.ttl(),
        options.retry(),
        options.renewal(),
        options.guard(),
        options.passing_on(),
    )
}

/// `PassingOn` is another name of this type.
const fn local_handoff(options: &LockOptions) -> [LocalHandoff; 2] {
    [options.local_handoff(), PassingOn::never()]
}

const fn passing_on(times: u16, time: Duration) -> [PassingOn; 2] {
    [PassingOn::never(), PassingOn::at_most(times).within(time)]
}

const fn renewal(renewals: u32, time: Duration) -> [RenewalPolicy; 2] {
    let limited = RenewalPolicy::per_ttl(renewals)
        .hold_at_most(time)
        .while_progressing(time);
    [RenewalPolicy::never(), limited]
}

const fn retry(time: Duration, retries: u32) -> [RetryPolicy; 3] {
    [
        RetryPolicy::never().at_most(retries),
        RetryPolicy::every(time).give_up_after(time),
        RetryPolicy::backoff(time, time).wait_forever(),
    ]
}

const fn wait_limit(retry: &RetryPolicy) -> Option<Duration> {
    retry.wait_limit()
}

constant! {
    LocalHandoff { with_linger(it: LocalHandoff, linger: Duration) -> LocalHandoff; }
    RetryPolicy { max_retries(it: RetryPolicy, retries: u32) -> RetryPolicy; }
}
