//! Tests what the conformance suite cannot see: which steps write, and which waiters they wake.

use std::assert_matches;

use lock_core::backend::{LockKey, UNLIMITED};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const NOW: Now = Now::at(SECOND);

type State = LockState<u8>;

/// An attempt of the owner `name`. With `waits`, it has the place of the same name.
fn attempt(state: &mut State, name: &str, at_most: u32, waits: bool) -> Step<Attempt> {
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::from_exposed(name));
    let place = waits.then(|| Place::new(name));
    let request = AcquireRequest::new(&key, &owner, 30 * SECOND).with_at_most(at_most);
    let request = request.with_place(place.as_ref());
    state.attempt(&request, NOW, || None).unwrap()
}

fn woken<T>(step: &Step<T>) -> Vec<&str> {
    step.wake.iter().map(Place::as_str).collect()
}

#[test]
fn the_leading_waiters_that_fit_are_woken_together() {
    let mut state = State::default();
    assert!(attempt(&mut state, "holder", 1, false).is_changed);
    for (name, at_most) in [("4", UNLIMITED), ("2", 5), ("3", 1), ("1", UNLIMITED)] {
        assert!(attempt(&mut state, name, at_most, true).wake.is_empty());
    }
    let released = state.release(&Owner::from_exposed("holder"));
    assert_eq!(woken(&released), ["1", "2"]);
    // The writer at place 3 keeps a later reader out.
    let late = attempt(&mut state, "late", UNLIMITED, false);
    assert_matches!(late.answer, Attempt::Busy(_));
    assert!(!late.is_changed);
    assert_eq!(woken(&state.leave(&[Place::new("3")])), ["1", "2", "4"]);
    assert!(!state.leave(&[Place::new("3")]).is_changed);
}

#[test]
fn a_renewal_with_at_least_always_writes_and_never_shortens() {
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::from_exposed("me"));
    let (least, most) = (10 * SECOND, 20 * SECOND);
    for (ttl, expected) in [(10, 20), (11, 20), (21, 21)] {
        let entry = Entry::new(owner.clone(), 1, Remaining { least, most }, SECOND, 7);
        let mut state = State::new(None, vec![entry], Vec::new());
        let request = RenewRequest::new(&key, &owner, ttl * SECOND, Renew::AtLeast);
        assert!(state.renew(&request).is_changed);
        let entry = &state.entries[0];
        assert!(entry.is_set);
        assert_eq!(entry.remaining, Remaining::exactly(expected * SECOND));
        assert_eq!((entry.granted, entry.notes), (SECOND, 7));
    }
}

#[test]
fn a_step_without_tokens_left_changes_nothing() {
    let mut state = State::default();
    assert!(attempt(&mut state, "holder", 1, false).is_changed);
    let (before, far) = (state.clone(), Now::at(Duration::from_micros(TOKENS_END)));
    assert!(state.force(far).is_err());
    let (key, from) = (LockKey::new("k").unwrap(), Owner::from_exposed("holder"));
    let next = Owner::from_exposed("next");
    let request = AcquireRequest::new(&key, &next, SECOND).with_from(Some(&from));
    assert!(state.attempt(&request, far, || None).is_err());
    assert_eq!(state, before);
}
