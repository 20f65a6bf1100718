//! Polling, measuring stalls of the machine, holding many locks, and mutating input.

use std::fmt::Display;
use std::time::Duration;

use lock_core::{LockBackend, LockGuard, Locks};
use lock_testkit::{
    HeldLocks, eventually, eventually_blocking, mutations, seeded_mutations, stall,
};

use crate::{is, returns, sends};

fn poll(what: &str, is_done: impl AsyncFnMut() -> bool, blocking: impl FnMut() -> bool) {
    returns::<()>(eventually(what, is_done));
    sends::<()>(eventually(what, async || true));
    eventually_blocking(what, blocking);
}

fn measure<T, P: Future>([one, other]: [impl Future<Output = T>; 2], probe: impl FnMut() -> P) {
    returns::<(T, Duration)>(stall::measure(one));
    returns::<(T, Duration)>(stall::measure_with(other, probe));
}

fn measure_blocking<T: Send>(work: impl FnOnce() -> T + Send, probe: impl Fn(), why: impl Display) {
    is::<(T, Duration)>(stall::measure_blocking(work, probe));
    stall::fail_unless_stalled(Duration::ZERO, Duration::ZERO, why);
}

fn measure_store<T>(control: &impl LockBackend, work: impl Future<Output = T>) {
    returns::<(T, Duration)>(stall::measure_store(control, work));
}

types! { HeldLocks: ; }
functions! { HeldLocks { guards: fn(&HeldLocks) -> &[LockGuard], } }

fn hold(locks: &Locks, held: &HeldLocks, time: Duration) {
    returns::<HeldLocks>(HeldLocks::take(locks, 1_u32, time));
    sends::<Result<(), String>>(held.hold_for(time));
}

fn mutate(valid: &str) -> impl Iterator<Item = String> {
    mutations(valid)
}

fn mutate_with_seed(valid: &str) -> impl Iterator<Item = String> {
    seeded_mutations(valid)
}
