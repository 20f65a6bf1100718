//! Cases, reports, histories, and the checks for leaks and cancel safety.

use std::io;
use std::time::Duration;

use lock_core::{FencingToken, LockGuard};
use lock_testkit::{
    Attempted, Case, End, Fixture, Gap, Held, History, Hold, LeakCheck, Report, Violation,
    cancel_sweep, run_case, seed,
};

use crate::{is, returns, sends};

types! {
    Attempted: ;
    Case: Copy, Eq, std::fmt::Display;
    End: Copy, Eq;
    Gap: Copy, Eq, std::hash::Hash;
    Held: ;
    History: Clone;
    Hold: Clone, Eq, std::fmt::Display;
    LeakCheck: ;
    Report: Clone, Eq, std::fmt::Display;
    Violation: Clone, Eq, std::fmt::Display;
}

const _: fn() -> u64 = seed;
const _: [Gap; 17] = [
    Gap::Fencing,
    Gap::Wakeups,
    Gap::Order,
    Gap::HandOver,
    Gap::AnyTtl,
    Gap::SurvivesRestart,
    Gap::SendsOnce,
    Gap::Evict,
    Gap::Expire,
    Gap::Obstruct,
    Gap::Restart,
    Gap::Stop,
    Gap::Stall,
    Gap::CutConnections,
    Gap::ForceRelease,
    Gap::Processes,
    Gap::Signals,
];

fields! {
    Case { promise: &'static str, name: &'static str, needs: &'static [Gap], }
    Hold {
        key: String,
        who: String,
        called: u64,
        granted: u64,
        valid_until: u64,
        ended: Option<u64>,
        end: End,
        token: Option<u64>,
    }
}

functions! {
    Case {
        path: fn(&Case) -> String,
        disturbs: fn(&Case) -> bool,
    }
    Hold {
        until: fn(&Hold) -> u64,
        is_real: fn(&Hold) -> bool,
    }
    History {
        new: fn() -> History,
        in_paused_time: fn() -> History,
        add: fn(&History, Hold),
        holds: fn(&History) -> Vec<Hold>,
        check: fn(&History) -> Vec<Violation>,
        assert_sound: fn(&History),
    }
    Attempted {
        granted: fn(Attempted, &LockGuard) -> Held,
        granted_for: fn(Attempted, Duration, Option<FencingToken>) -> Held,
    }
    Held {
        renewed: fn(&Held, &LockGuard),
        shortening: fn(&Held, Duration),
        released: fn(Held),
        lost: fn(Held),
    }
    LeakCheck {
        start: fn() -> LeakCheck,
        extra: fn(&LeakCheck) -> usize,
    }
}

constant! {
    Case {
        new(promise: &'static str, name: &'static str, needs: &'static [Gap]) -> Case;
    }
}

fn cases<F: Fixture>(case: Case, report: &Report, leaks: &LeakCheck) {
    run_case::<F, _>(case, async |_: F| {});
    is::<Vec<Gap>>(case.lacks::<F>());
    is::<Option<(&Case, &[Gap])>>(report.skipped().next());
    sends::<()>(leaks.assert_none(Duration::ZERO));
    returns::<usize>(cancel_sweep(|_: usize| async {}, async |_: usize| {}));
}

fn history(history: History, end: End, violation: Violation) {
    is::<Attempted>(history.attempt("key", "holder"));
    is::<io::Result<()>>(history.read(io::empty()));
    is::<History>(history.with_log(io::sink()));
    let (End::Open | End::Released | End::Lost) = end;
    if let Violation::Overlap { earlier, later }
    | Violation::TokenFell { earlier, later }
    | Violation::DuplicateToken { earlier, later } = violation
    {
        is::<[Hold; 2]>([earlier, later]);
    }
}
