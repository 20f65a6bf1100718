//! The traits of a store, and what goes in and out of them.

use std::fmt::Display;
use std::hash::Hash;
use std::num::NonZeroU32;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Role;
use lock_core::{
    AcquireRequest, Attempt, BackendCall, BackendError, Busy, Capabilities, Deadline, FencingRange,
    FencingToken, ForceRelease, Forced, Grant, Holder, LockBackend, LockKey, MAX_TOKENS, Moment,
    Observed, Observer, Owner, Ownership, Place, Renew, RenewRequest, Wakeup, Wakeups,
};

use crate::{is, sends};

types! {
    AcquireRequest<'_>: Copy, UnwindSafe, RefUnwindSafe;
    Attempt: Clone, Eq, UnwindSafe, RefUnwindSafe;
    BackendCall<'_>: Copy, Eq, UnwindSafe, RefUnwindSafe;
    Busy: Clone, Default, Eq, UnwindSafe, RefUnwindSafe;
    Capabilities: Copy, Default, Eq, UnwindSafe, RefUnwindSafe;
    Deadline: Copy, UnwindSafe, RefUnwindSafe;
    Forced: Clone, Eq, UnwindSafe, RefUnwindSafe;
    Grant: Copy, Default, Eq, UnwindSafe, RefUnwindSafe;
    Holder: Clone, Default, Display, Eq, UnwindSafe, RefUnwindSafe;
    Moment: Copy, UnwindSafe, RefUnwindSafe;
    Ownership: Copy, Eq, Hash, UnwindSafe, RefUnwindSafe;
    Place: Clone, Eq, Hash, UnwindSafe, RefUnwindSafe;
    Renew: Copy, Eq, Hash, UnwindSafe, RefUnwindSafe;
    RenewRequest<'_>: Copy, UnwindSafe, RefUnwindSafe;
    Arc<dyn LockBackend>: Clone;
    Arc<dyn ForceRelease>: Clone;
    Arc<dyn Wakeups>: Clone;
}

const _: u16 = MAX_TOKENS;

functions! {
    Busy {
        with_place: fn(Busy, Place) -> Busy,
    }
    Deadline {
        left: fn(&Deadline, &Moment) -> Duration,
        past: fn(&Deadline, &Moment) -> Duration,
        later: fn(Deadline, Deadline) -> Deadline,
        earlier: fn(Deadline, Deadline) -> Deadline,
    }
    Holder {
        with_label: fn(Holder, Option<String>) -> Holder,
    }
    Moment {
        now: fn() -> Moment,
        until: fn(&Moment, &Moment) -> Duration,
        elapsed: fn(&Moment) -> Duration,
        after: fn(&Moment, Duration) -> Deadline,
    }
    Place {
        as_str: fn(&Place) -> &str,
    }
}

fn with_tokens(request: AcquireRequest<'_>, tokens: u16) -> AcquireRequest<'_> {
    request.with_tokens(tokens)
}

fn place<T: Into<Arc<str>>>(text: T) -> Place {
    Place::new(text)
}

// Constant functions.

const fn acquire_request<'a>(
    key: &'a LockKey,
    owner: &'a Owner,
    ttl: Duration,
    place: Option<&'a Place>,
    from: Option<&'a Owner>,
) -> AcquireRequest<'a> {
    AcquireRequest::new(key, owner, ttl)
        .with_place(place)
        .with_from(from)
        .without_tokens()
        .with_at_most(2_u32)
        .without_waiting()
}

const fn renew_request<'a>(
    key: &'a LockKey,
    owner: &'a Owner,
    ttl: Duration,
    how: Renew,
    patience: Option<Duration>,
) -> RenewRequest<'a> {
    RenewRequest::new(key, owner, ttl, how).with_patience(patience)
}

const fn busy(holder: Holder, recheck: Duration) -> Busy {
    Busy::new(holder).with_recheck(recheck).with_listening(true)
}

const fn capabilities(has: bool) -> Capabilities {
    Capabilities::new()
        .with_fencing(has)
        .with_wakeups(has)
        .with_order(has)
        .with_hand_over(has)
        .with_any_ttl(has)
        .with_survives_restart(has)
        .with_resends(has)
        .with_any_runtime(has)
        .with_shared(has)
        .with_counted(has)
}

const fn grant(fencing: Option<FencingRange>) -> Grant {
    Grant::new(fencing)
}

const fn holder(remaining: Option<Duration>, fencing: Option<FencingToken>) -> Holder {
    Holder::new()
        .with_remaining(remaining)
        .with_fencing(fencing)
        .with_others(1_u32)
        .with_id(NonZeroU32::new(1))
}

const fn forced(holder: Holder, fencing: Option<FencingToken>) -> Forced {
    Forced::new(holder, fencing)
}

fields! {
    AcquireRequest<'_> {
        key: &LockKey,
        owner: &Owner,
        ttl: Duration,
        tokens: u16,
        place: Option<&Place>,
        from: Option<&Owner>,
        at_most: u32,
        waits: bool,
    }
    BackendCall<'_> {
        method: &'static str,
        key: Option<&LockKey>,
        entries: usize,
        took: Duration,
        outcome: &'static str,
    }
    Busy {
        holder: Holder,
        place: Option<Place>,
        recheck: Option<Duration>,
        listening: bool,
    }
    Capabilities {
        fencing: bool,
        wakeups: bool,
        order: bool,
        hand_over: bool,
        any_ttl: bool,
        survives_restart: bool,
        resends: bool,
        any_runtime: bool,
        shared: bool,
        counted: bool,
    }
    Forced {
        holder: Holder,
        fencing: Option<FencingToken>,
    }
    Grant {
        fencing: Option<FencingRange>,
    }
    Holder {
        label: Option<String>,
        remaining: Option<Duration>,
        fencing: Option<FencingToken>,
        others: u32,
        id: Option<NonZeroU32>,
    }
    RenewRequest<'_> {
        key: &LockKey,
        owner: &Owner,
        ttl: Duration,
        how: Renew,
        patience: Option<Duration>,
    }
}

/// These enums are exhaustive: programs match them without a wildcard.
fn variants(attempt: Attempt, ownership: Ownership, renew: Renew) {
    match attempt {
        Attempt::Granted(grant) => is::<Grant>(grant),
        Attempt::Busy(busy) => is::<Busy>(busy),
    }
    match ownership {
        Ownership::Held | Ownership::Absent | Ownership::Taken => {}
    }
    match renew {
        Renew::AtLeast | Renew::Exactly => {}
    }
}

// The methods of the traits, as callers see them.

fn backend(backend: &dyn LockBackend, request: AcquireRequest<'_>, renewals: &[RenewRequest<'_>]) {
    let (key, owner) = (request.key, request.owner);
    sends::<Result<Attempt, BackendError>>(backend.try_acquire(request));
    sends::<Vec<Result<Ownership, BackendError>>>(backend.renew(renewals));
    sends::<Result<Ownership, BackendError>>(backend.release(key, owner));
    sends::<Result<Option<Holder>, BackendError>>(backend.inspect(key));
    let _: Capabilities = backend.capabilities();
    let _: Option<Arc<dyn Wakeups>> = backend.wakeups();
    let _: Option<String> = backend.address();
}

fn force_release(backend: &dyn ForceRelease, key: &LockKey) {
    sends::<Result<Option<Forced>, BackendError>>(backend.force_release(key));
    sends::<Result<Vec<(LockKey, Holder)>, BackendError>>(backend.list("prefix", 1_usize));
    let _: &dyn LockBackend = backend;
}

fn wakeups(wakeups: &dyn Wakeups, key: &LockKey, place: &Place) {
    sends::<Result<Box<dyn Wakeup>, BackendError>>(wakeups.subscribe(key, Some(place)));
    sends::<Result<(), BackendError>>(wakeups.leave(key, place));
}

fn wakeup(mut wakeup: Box<dyn Wakeup>) {
    sends::<()>(wakeup.notified());
}

fn observed<B: LockBackend, O: Observer>(backend: B, observer: O) -> impl LockBackend {
    Observed::<B>::new(backend, observer)
}

fn observers(observer: &dyn Observer, call: &BackendCall<'_>) {
    observer.call(call);
    fn check<T: Observer>(_: T) {}
    check(|_: &BackendCall<'_>| {});
}

types! { Role: Clone, Default, Eq; }

fields! {
    AcquireRequest<'_> { max_silence: Duration, park_for: Option<Duration>, }
    Capabilities { role: bool, background: bool, one_machine: bool, pause: Option<Duration>, }
    Grant { is_unordered: bool, }
    Role { is_replica: bool, server_id: Option<String>, }
}

constant! {
    Capabilities {
        with_role(it: Capabilities, value: bool) -> Capabilities;
        with_background(it: Capabilities, value: bool) -> Capabilities;
        with_one_machine(it: Capabilities, value: bool) -> Capabilities;
        with_pause(it: Capabilities, pause: Option<Duration>) -> Capabilities;
    }
    Grant { with_unordered(it: Grant, value: bool) -> Grant; }
    Role { new(is_replica: bool, server_id: Option<String>) -> Role; }
}

fn role_and_idle(backend: &dyn lock_core::LockBackend, key: &LockKey) {
    crate::sends::<Result<Role, lock_core::BackendError>>(backend.role(key));
    crate::sends::<()>(backend.idle());
}

fields! {
    AcquireRequest<'_> { patience: Option<Duration>, }
    Busy { is_queued: bool, may_park: bool, }
    Capabilities { merged_renewals: bool, }
}

constant! {
    Capabilities { with_merged_renewals(it: Capabilities, value: bool) -> Capabilities; }
}

const fn with_patience(it: AcquireRequest<'_>, patience: Option<Duration>) -> AcquireRequest<'_> {
    it.with_patience(patience)
}

mod waiters {
    use lock_core::backend::force::LockDetails;
    use lock_core::backend::{
        AcquireRequest, BackendError, Capabilities, LockBackend, LockKey, WaitKind,
    };

    types! { WaitKind: Copy, Eq; }

    const _: [WaitKind; 3] = [WaitKind::Short, WaitKind::Long, WaitKind::Candidate];
    const _: Capabilities = Capabilities::new()
        .with_watched_expiry(true)
        .with_unqueued_waiters(true);

    fields! {
        AcquireRequest<'_> { wait_kind: WaitKind, }
        Capabilities { watched_expiry: bool, unqueued_waiters: bool, }
    }

    fn calls(backend: &dyn LockBackend, key: &LockKey) {
        crate::sends::<Result<LockDetails, BackendError>>(backend.inspect_all(key));
    }
}
