//! `Faulty`, `Scripted` and the honest store.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use lock_core::force::Forced;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Busy, Capabilities, Grant, Holder, LockBackend, LockKey,
    Owner, Ownership, Place, Renew, RenewRequest,
};
use lock_testkit::{
    Call, Effect, Entry, Faulty, Honest, HonestStore, Op, Record, Renewal, Request, Script,
    Scripted,
};

use crate::implemented::Outside;
use crate::{is, sends};

types! {
    Call: ;
    Effect: Clone;
    Entry: Clone, Eq;
    Honest: Default;
    HonestStore: Clone, LockBackend;
    Op: Copy, Eq, std::hash::Hash;
    Record: Clone;
    Renewal: Clone;
    Request: Clone;
    Scripted: Clone, LockBackend;
}

const _: [Op; 6] = Op::ALL;

fields! {
    Entry { owner: Owner, remaining: Duration, }
    Record {
        call: usize,
        at: tokio::time::Instant,
        op: Op,
        key: String,
        owner: Option<Owner>,
        ttl: Option<Duration>,
        how: Option<Renew>,
        tokens: Option<u16>,
        from: Option<Owner>,
        place: Option<Place>,
    }
    Renewal { key: LockKey, owner: Owner, ttl: Duration, how: Renew, }
}

functions! {
    Faulty<Outside> {
        around: fn(Outside) -> Faulty<Outside>,
        with_latency: fn(Faulty<Outside>, Duration) -> Faulty<Outside>,
        with_resends: fn(Faulty<Outside>) -> Faulty<Outside>,
        inner: fn(&Faulty<Outside>) -> &Outside,
        on: fn(&Faulty<Outside>, Op) -> Script<'_>,
        try_next_call: fn(&Faulty<Outside>) -> Option<Call>,
        calls: fn(&Faulty<Outside>) -> Vec<Record>,
        calls_of: fn(&Faulty<Outside>, Op) -> Vec<Record>,
        wake: fn(&Faulty<Outside>, &str),
        lose_wakeups: fn(&Faulty<Outside>, bool),
        subscriptions: fn(&Faulty<Outside>) -> usize,
    }
    Call {
        key: fn(&Call) -> &LockKey,
        owner: fn(&Call) -> &Owner,
        ttl: fn(&Call) -> Duration,
        renewals: fn(&Call) -> &[Renewal],
        is_abandoned: fn(&Call) -> bool,
        reply_granted: fn(Call, RangeInclusive<u64>),
        reply_grant: fn(Call, Grant),
        reply_busy: fn(Call, Busy),
        reply_holder: fn(Call, Option<Holder>),
        fail: fn(Call, BackendError),
        hang: fn(Call),
    }
    Script<'static> {
        of: fn(Script<'static>, &str) -> Script<'static>,
    }
    Honest {
        try_acquire: fn(&mut Honest, &AcquireRequest<'_>) -> Attempt,
        join: fn(&mut Honest, &str, &Place),
        leave: fn(&mut Honest, &str, &Place) -> bool,
        renew: fn(&mut Honest, &RenewRequest<'_>) -> Ownership,
        release: fn(&mut Honest, &str, &Owner) -> Ownership,
        inspect: fn(&Honest, &str) -> Option<Holder>,
        force_release: fn(&mut Honest, &str) -> Option<Forced>,
        evict: fn(&mut Honest, &str) -> bool,
        steal: fn(&mut Honest, &str, Duration) -> Owner,
        entries: fn(&Honest) -> BTreeMap<String, Entry>,
        entry: fn(&Honest, &str) -> Option<Entry>,
    }
    Scripted {
        new: fn() -> Scripted,
        honest: fn() -> Scripted,
        with_capabilities: fn(Scripted, Capabilities) -> Scripted,
        with_wakeups: fn(Scripted, bool) -> Scripted,
        entries: fn(&Scripted) -> BTreeMap<String, Entry>,
        evict: fn(&Scripted, &str) -> bool,
        expire: fn(&Scripted, &str) -> bool,
        steal: fn(&Scripted, &str, Duration) -> Owner,
    }
}

constant! {
    Call {
        op(it: &Call) -> Op;
        request(it: &Call) -> &Request;
    }
    Request {
        op(it: &Request) -> Op;
    }
    Honest {
        new() -> Honest;
        set_fencing(it: &mut Honest, fencing: bool) -> ();
        set_resolution(it: &mut Honest, resolution: Duration) -> ();
        set_order(it: &mut Honest, in_order: bool) -> ();
        set_patience(it: &mut Honest, patience: Duration) -> ();
    }
}

fn calls(faulty: &Faulty<Outside>, script: &Script<'_>, mut calls: [Call; 3], op: Op) {
    sends::<Call>(faulty.next_call());
    is::<&Script<'_>>(script.next(Effect::Honest).always(Effect::Ask).clear());
    sends::<()>(calls[0].abandoned());
    sends::<()>(calls[0].apply());
    let [first, second, third] = calls;
    sends::<()>(first.reply_honestly());
    second.reply_ownership([Ownership::Absent]);
    third.reply_renewals([Ok(Ownership::Absent)]);
    let (Op::Acquire | Op::Renew | Op::Release | Op::Inspect | Op::Subscribe | Op::Leave) = op;
}

fn effects(error: fn() -> BackendError, time: Duration) -> [Effect; 13] {
    [
        Effect::Honest,
        Effect::Ask,
        Effect::FailBefore(error()),
        Effect::LoseReply(error()),
        Effect::HangBefore,
        Effect::HangAfter,
        Effect::DelayBefore(time),
        Effect::DelayBeforeDetached(time),
        Effect::DelayAfter(time),
        Effect::DelayBoth(time),
        Effect::Resend,
        Effect::Copy,
        Effect::Panic,
    ]
}

fn request(request: Request) {
    match request {
        Request::Acquire {
            key,
            owner,
            ttl,
            tokens,
            place,
            from,
        } => {
            is::<(LockKey, Owner, Duration, u16)>((key, owner, ttl, tokens));
            is::<(Option<Place>, Option<Owner>)>((place, from));
        }
        Request::Renew(renewals) => is::<Vec<Renewal>>(renewals),
        Request::Release { key, owner } => is::<(LockKey, Owner)>((key, owner)),
        Request::Inspect { key } => is::<LockKey>(key),
        Request::Subscribe { key, place } => is::<(LockKey, Option<Place>)>((key, place)),
        Request::Leave { key, place } => is::<(LockKey, Place)>((key, place)),
    }
}
