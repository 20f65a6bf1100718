//! The steps of a random trace.

use super::{ACTORS, KINDS, millis};
use lock_core::BackendError;
use lock_testkit::{Effect, Op};
use proptest::prelude::*;

#[derive(Debug, Clone)]
pub(super) enum Step {
    TryAcquire(usize),
    /// Waits for the first time at most, and is cancelled after the second.
    Acquire(usize, u64, u64),
    /// The same with the options of that kind, in the first or the second process.
    AcquireAs(usize, usize, bool, u64, u64),
    /// Starts a wait with the options of that kind, and polls it once. Only `Poll` polls it again.
    Begin(usize, bool, u64),
    /// Polls one of the started waits.
    Poll(usize, usize),
    /// Drops one of the started waits.
    Abandon(usize),
    /// Shuts the second process down, and starts another.
    Shutdown,
    Release(usize),
    /// The holder releases the lock, and waits for the answer or not.
    Next(bool),
    Drop(usize),
    Leave(usize),
    /// Runs in parallel with the next steps, and is cancelled after the last number.
    Extend(usize, u64, u64),
    RenewFor(usize, u64, u64),
    /// The holder shortens its lock, and the request reaches the store that much later.
    Shorten(u64, u64),
    /// The holder extends its lock.
    Prolong(u64),
    /// Moves the lock to another actor, or drops the ticket.
    HandOver(usize, Option<usize>),
    Sleep(u64),
    /// Suspends the system: time passes, but timers stand still.
    Stall(u64),
    Evict,
    Steal(u64),
    Wake,
    Fault(Op, Fault),
    Faults(Op, Fault),
    NoFaults,
}

#[derive(Debug, Clone)]
pub(super) enum Fault {
    Fail,
    LoseReply,
    HangBefore,
    HangAfter,
    DelayBefore(u64),
    Zombie(u64),
    DelayAfter(u64),
}

impl Fault {
    pub(super) fn effect(&self) -> Effect {
        match self {
            Self::Fail => Effect::FailBefore(BackendError::transient("refused")),
            Self::LoseReply => Effect::LoseReply(BackendError::unknown("cut")),
            Self::HangBefore => Effect::HangBefore,
            Self::HangAfter => Effect::HangAfter,
            Self::DelayBefore(ms) => Effect::DelayBefore(millis(*ms)),
            Self::Zombie(ms) => Effect::DelayBeforeDetached(millis(*ms)),
            Self::DelayAfter(ms) => Effect::DelayAfter(millis(*ms)),
        }
    }
}

pub(super) fn fault() -> impl Strategy<Value = Fault> + Clone {
    prop_oneof![
        Just(Fault::Fail),
        Just(Fault::LoseReply),
        Just(Fault::HangBefore),
        Just(Fault::HangAfter),
        (1_u64..60).prop_map(Fault::DelayBefore),
        (1_u64..150).prop_map(Fault::Zombie),
        (1_u64..60).prop_map(Fault::DelayAfter),
    ]
}

pub(super) fn op() -> impl Strategy<Value = Op> + Clone {
    prop_oneof![
        4 => Just(Op::Acquire),
        4 => Just(Op::Renew),
        2 => Just(Op::Release),
        1 => Just(Op::Subscribe),
    ]
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let (actor, fault, op) = (0..ACTORS, fault(), op());
    prop_oneof![
        4 => actor.clone().prop_map(Step::TryAcquire),
        6 => (actor.clone(), 0_u64..300, 0_u64..400).prop_map(|(a, w, c)| Step::Acquire(a, w, c)),
        3 => actor.clone().prop_map(Step::Release),
        2 => actor.clone().prop_map(Step::Drop),
        1 => actor.clone().prop_map(Step::Leave),
        3 => (actor.clone(), 1_u64..400, 0_u64..60).prop_map(|(a, ms, c)| Step::Extend(a, ms, c)),
        3 => (actor.clone(), 10_u64..300, 0_u64..60).prop_map(|(a, ms, c)| Step::RenewFor(a, ms, c)),
        2 => (actor.clone(), proptest::option::of(actor)).prop_map(|(a, b)| Step::HandOver(a, b)),
        8 => (1_u64..150).prop_map(Step::Sleep),
        1 => Just(Step::Evict),
        1 => (10_u64..100).prop_map(Step::Steal),
        1 => Just(Step::Wake),
        4 => (op.clone(), fault.clone()).prop_map(|(op, fault)| Step::Fault(op, fault)),
        1 => (op, fault).prop_map(|(op, fault)| Step::Faults(op, fault)),
        2 => Just(Step::NoFaults),
    ]
}

/// A step on a machine that is suspended occasionally, so that the two clocks of a lease differ.
pub(super) fn stalling_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => (1_u64..120).prop_map(Step::Stall),
        4 => step(),
        4 => crowded_step(),
    ]
}

/// A step with many waiters and short holds.
pub(super) fn crowded_step() -> impl Strategy<Value = Step> {
    let actor = 0..ACTORS;
    prop_oneof![
        12 => (actor.clone(), 100_u64..300, 0_u64..400).prop_map(|(a, w, c)| Step::Acquire(a, w, c)),
        10 => any::<bool>().prop_map(Step::Next),
        8 => (1_u64..30).prop_map(Step::Sleep),
        2 => (actor, 1_u64..60, 0_u64..60).prop_map(|(a, ms, c)| Step::Extend(a, ms, c)),
        1 => (10_u64..60, 20_u64..150).prop_map(|(ms, late)| Step::Shorten(ms, late)),
        2 => (1_u64..100).prop_map(Step::Prolong),
        2 => (op(), fault()).prop_map(|(op, fault)| Step::Fault(op, fault)),
        4 => step(),
    ]
}

/// A step with many waiters that have different options, waiters that stop half way, and a process
/// that restarts.
pub(super) fn mixed_step() -> impl Strategy<Value = Step> {
    let (actor, kind, any_of) = (0..ACTORS, 0..KINDS.len(), 0..4_usize);

    prop_oneof![
        12 => (actor.clone(), kind.clone(), any::<bool>(), 50_u64..300, 0_u64..400)
            .prop_map(|(a, k, p, w, c)| Step::AcquireAs(a, k, p, w, c)),
        3 => (kind, any::<bool>(), 50_u64..900).prop_map(|(k, p, w)| Step::Begin(k, p, w)),
        4 => (any_of.clone(), actor).prop_map(|(one, a)| Step::Poll(one, a)),
        1 => any_of.prop_map(Step::Abandon),
        1 => Just(Step::Shutdown),
        8 => any::<bool>().prop_map(Step::Next),
        8 => (1_u64..60).prop_map(Step::Sleep),
        // Longer than an offer is reserved.
        1 => (250_u64..400).prop_map(Step::Sleep),
        1 => (10_u64..60, 20_u64..150).prop_map(|(ms, late)| Step::Shorten(ms, late)),
        2 => (1_u64..100).prop_map(Step::Prolong),
        3 => (op(), fault()).prop_map(|(op, fault)| Step::Fault(op, fault)),
        3 => step(),
    ]
}

/// Steps in which two processes compete, and a caller often comes soon after a release.
pub(super) fn lingering_steps() -> impl Strategy<Value = Vec<Step>> {
    let compete = (0..ACTORS, any::<bool>(), 1_u64..5).prop_map(|(actor, second, ms)| {
        vec![Step::AcquireAs(actor, 0, second, 300, 400), Step::Sleep(ms)]
    });
    let caller = prop_oneof![(0..ACTORS).prop_map(Step::TryAcquire), mixed_step()];
    let come_back = (any::<bool>(), 0_u64..25, caller).prop_map(|(waits, ms, caller)| {
        vec![Step::Next(waits), Step::Sleep(ms), caller, Step::Sleep(1)]
    });
    prop_oneof![
        3 => compete,
        4 => come_back,
        2 => stalling_step().prop_map(|step| vec![step]),
    ]
}
