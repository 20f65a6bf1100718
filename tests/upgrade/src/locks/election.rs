//! Elections.

use std::time::Duration;

use lock_core::{
    Candidate, CandidateObserver, Election, FencingToken, Leader, LeaderWatch, LockError, LockKey,
    LockName, Locks, LossHandle, LossReason, RenewalPolicy, Term,
};

use crate::{returns, sends};

types! {
    Candidate: Clone;
    CandidateObserver: Clone;
    Election: Clone;
    Leader: Clone, Eq;
    LeaderWatch: Clone;
    Term: Clone;
}

functions! {
    Candidate {
        is_leader: fn(&Candidate) -> bool,
        term: fn(&Candidate) -> Option<Term>,
        has_ended: fn(&Candidate) -> bool,
        observer: fn(&Candidate) -> CandidateObserver,
    }
    CandidateObserver {
        is_leader: fn(&CandidateObserver) -> bool,
        has_ended: fn(&CandidateObserver) -> bool,
    }
    Election {
        spawn: fn(&Election) -> Candidate,
        with_ttl: fn(Election, Duration) -> Election,
        with_takeover_delay: fn(Election, Duration) -> Election,
        with_standby_interval: fn(Election, Duration) -> Election,
        with_renewal: fn(Election, RenewalPolicy) -> Election,
        with_metric_label: fn(Election, &'static str) -> Election,
        watch: fn(&Election) -> LeaderWatch,
    }
    Term {
        key: fn(&Term) -> &LockKey,
        loss: fn(&Term) -> LossHandle,
        token: fn(&Term) -> FencingToken,
        is_held: fn(&Term) -> bool,
        checkpoint: fn(&Term),
    }
}

fields! {
    Leader {
        label: Option<String>,
        term: FencingToken,
    }
}

fn election<N: LockName, L: Into<String>>(locks: &Locks, name: N, label: L) -> Election {
    locks.election(name).with_label(label)
}

fn with_name(election: Election, name: impl Into<String>) -> Election {
    election.with_name(name)
}

fn run<T, F: Clone + AsyncFnOnce(Term) -> T>(election: &Election, lead: F) {
    returns::<Result<T, LockError>>(election.run(lead));
}

fn futures(election: &Election, term: &Term, watch: &mut LeaderWatch) {
    sends::<Result<u8, LockError>>(election.run(async |_: Term| 1));
    sends::<LossReason>(term.lost());
    sends::<Result<Option<Leader>, LockError>>(watch.changed());
}

fn candidate<F: Future>(candidate: &mut Candidate, term: &Term, work: F) {
    sends::<Option<Term>>(candidate.next_term());
    sends::<()>(candidate.resign());
    sends::<Result<(), LockError>>(candidate.stop());
    returns::<Result<F::Output, LockError>>(term.run(work));
    sends::<Result<u8, LockError>>(term.run(async { 1 }));
}

fn observer(observer: &mut CandidateObserver) {
    sends::<Option<bool>>(observer.changed());
}

mod candidates {
    use fencelock::{CurrentLeader, Election, FencingToken, LockError};

    types! { CurrentLeader: Clone, Eq; }
    fields! { CurrentLeader { label: Option<String>, term: Option<FencingToken>, } }
    functions! { Election { listed: fn(Election) -> Election, } }

    fn calls(election: &Election) {
        crate::sends::<Result<Option<CurrentLeader>, LockError>>(election.leader());
        crate::sends::<Result<Vec<String>, LockError>>(election.candidates());
    }
}
