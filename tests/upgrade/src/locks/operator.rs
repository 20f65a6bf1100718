//! The optional methods of `ForceRelease`, and their types.

use std::fmt::Display;
use std::time::Duration;

use lock_core::backend::BackendErrorCause;
use lock_core::force::{
    Age, Finding, ForceCondition, ForceOutcome, ForcedHolders, HolderDetails, LockDetails, Verdict,
    WaiterDetails,
};
use lock_core::{BackendError, FencingToken, ForceRelease, Forced, Holder, LockKey};

use crate::{is, sends};

types! {
    Age: Copy, Eq;
    Finding: Clone, Eq;
    ForceCondition: Clone, Default, Eq;
    ForceOutcome: Clone, Eq;
    ForcedHolders: Clone, Eq;
    HolderDetails: Clone, Eq;
    LockDetails: Clone, Default, Eq;
    Verdict: Copy, Display, Eq;
    WaiterDetails: Clone, Eq;
}

const _: [Verdict; 4] = [
    Verdict::Passed,
    Verdict::Unknown,
    Verdict::Warning,
    Verdict::Failed,
];

fields! {
    Age { time: Duration, is_exact: bool, }
    Finding {
        topic: &'static str, verdict: Verdict, text: String,
        advice: Option<String>, member: Option<String>, cause: Option<BackendErrorCause>,
    }
    ForceCondition { label: Option<String>, token: Option<FencingToken>, deletes_data: bool, }
    ForcedHolders { holders: Vec<Holder>, others: u32, fencing: Option<FencingToken>, }
    HolderDetails { holder: Holder, age: Option<Age>, at_most: Option<u32>, }
    LockDetails {
        holders: Vec<HolderDetails>, more_holders: u32,
        waiters: Option<Vec<WaiterDetails>>, more_waiters: u32,
    }
    WaiterDetails { waited: Option<Duration>, at_most: Option<u32>, }
}

functions! {
    Age { of_token: fn(FencingToken, u64) -> Option<Age>, }
    Finding {
        not_connected: fn(&BackendError) -> Finding,
        tls: fn(bool, bool, &str) -> Finding,
        of_hosts: fn(Vec<(String, Result<Option<String>, BackendError>)>) -> Vec<Finding>,
        is_failure: fn(&Finding) -> bool,
    }
    ForceCondition {
        new: fn() -> ForceCondition,
        matches: fn(&ForceCondition, &Holder) -> bool,
    }
    ForcedHolders { new: fn(Vec<Holder>, usize, Option<FencingToken>) -> ForcedHolders, }
    Holder { blocker: fn(&Holder) -> Option<&str>, }
    LockDetails {
        from_holder: fn(Option<Holder>) -> LockDetails,
        holder: fn(&LockDetails) -> Option<Holder>,
    }
}

constant! {
    Age {
        exactly(time: Duration) -> Age;
        at_most(time: Duration) -> Age;
    }
    ForceCondition { with_token(it: ForceCondition, token: FencingToken) -> ForceCondition; }
    HolderDetails { new(holder: Holder, age: Option<Age>, at_most: Option<u32>) -> HolderDetails; }
    LockDetails {
        new(holders: Vec<HolderDetails>, waiters: Option<Vec<WaiterDetails>>) -> LockDetails;
    }
    WaiterDetails { new(waited: Option<Duration>, at_most: Option<u32>) -> WaiterDetails; }
}

fn texts<S: Into<String>, T: Display + Copy, A: Display>(label: S, blocker: S, text: T, advice: A) {
    is::<ForceCondition>(ForceCondition::new().with_label(label));
    is::<Holder>(Holder::new().with_blocker(blocker));
    is::<Finding>(Finding::passed("topic", text));
    is::<Finding>(Finding::new("topic", Verdict::Failed, text, advice));
}

/// The enum is exhaustive.
fn outcome(outcome: ForceOutcome) {
    match outcome {
        ForceOutcome::Free => {}
        ForceOutcome::NoMatch(holder) => is::<Holder>(holder),
        ForceOutcome::Released(holders) => is::<ForcedHolders>(holders),
    }
}

fn futures(store: &dyn ForceRelease, key: &LockKey, condition: &ForceCondition) {
    sends::<Result<Option<Forced>, BackendError>>(store.force_release_unless_data(key));
    sends::<Result<ForceOutcome, BackendError>>(store.force_release_if(key, condition));
    sends::<Result<LockDetails, BackendError>>(store.details(key));
    sends::<Vec<Finding>>(store.diagnose(key));
    sends::<Result<Option<Holder>, BackendError>>(store.end_blocker(key));
    sends::<Result<Vec<LockKey>, BackendError>>(store.list_jobs("prefix", 1_usize));
}
