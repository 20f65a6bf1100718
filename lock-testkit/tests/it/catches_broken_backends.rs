//! Tests of the cases themselves. For each promise there are broken backends, and the cases that
//! must reject them.

use std::cell::RefCell;
use std::collections::HashSet;
use std::panic::{catch_unwind, set_hook, take_hook};
use std::process::{Command, Stdio};
use std::sync::Once;
use std::time::Duration;
use std::{env, thread};

use lock_testkit::{CASES, Case, Faulty, Fixture, Gap};

use crate::broken::Flaw::*;
use crate::broken::{Broken, BrokenStore, FLAW, Flaw, LEAKS, TABLE, Verdict};

thread_local! {
    /// The location and the message of this thread's last panic.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs the case `name` with a backend that has `flaw`. Returns its panic, if there is one.
fn rejection<const PAUSED: bool>(name: &str, flaw: Flaw) -> Option<String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let default = take_hook();
        set_hook(Box::new(move |panic| {
            PANIC.set(panic.to_string());
            default(panic);
        }));
    });
    let case = CASES.iter().find(|case| case.path() == name);
    let case = *case.unwrap_or_else(|| panic!("there is no case {name}"));
    assert!(
        case.lacks::<BrokenStore<PAUSED>>().is_empty(),
        "{case} is skipped"
    );
    FLAW.set(flaw);
    let ended = catch_unwind(|| case.run::<BrokenStore<PAUSED>>());
    FLAW.set(Flaw::Nothing);
    ended.err().map(|_| PANIC.take())
}

/// Runs the case `name` with [`Flaw::LeaksMemory`] in a process of its own, because the memory of
/// this one also depends on other tests. Returns what it printed if it failed.
fn rejection_of_a_leak(name: &str) -> Option<String> {
    let test = format!("catches_broken_backends::no_flaw::{name}");
    let ended = Command::new(env::current_exe().unwrap())
        .args(["--exact", "--nocapture", &test])
        .env(LEAKS, "")
        .env("RUST_BACKTRACE", "0")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&ended.stderr).into_owned();
    (!ended.status.success()).then_some(printed)
}

/// Why `case` does not reject `flaw` properly, if it does not. A timeout is no verdict, and neither
/// is a panic in the broken backend itself.
fn miss<const PAUSED: bool>(case: &str, flaw: Flaw) -> Option<String> {
    let panic = match flaw {
        LeaksMemory => rejection_of_a_leak(case),
        _ => rejection::<PAUSED>(case, flaw),
    };
    let Some(panic) = panic else {
        return Some("not caught".to_owned());
    };
    let verdict = Verdict::all().find(|verdict| verdict.applies_to(case, flaw));
    let is_expected = verdict.is_none_or(|verdict| verdict.matches(&panic));
    let is_verdict = !panic.contains("did not finish within") && !panic.contains("tests/it/broken");
    (!is_expected || !is_verdict).then_some(panic)
}

#[test]
fn every_flaw_is_caught_by_the_cases_of_its_promise() {
    // Some cases block their thread for a while.
    const THREADS: usize = 4;
    let rows = TABLE
        .iter()
        .copied()
        .flatten()
        .flat_map(|(flaw, cases)| cases.iter().map(move |case| (flaw, case)));
    let missed_by = |thread| {
        let rows = rows.clone().skip(thread).step_by(THREADS);
        let misses =
            rows.filter_map(|(flaw, case)| miss::<true>(case, *flaw).map(|why| (flaw, case, why)));
        misses.collect::<Vec<_>>()
    };
    let missed: Vec<_> = thread::scope(|scope| {
        let threads = (0..THREADS).map(|thread| scope.spawn(move || missed_by(thread)));
        let threads: Vec<_> = threads.collect();
        let missed = threads.into_iter().map(|thread| thread.join().unwrap());
        missed.flatten().collect()
    });
    assert!(missed.is_empty(), "not caught: {missed:#?}");
}

/// Cases that do something else in real time than in virtual time.
#[test]
fn flaws_are_caught_in_real_time_too() {
    let rows = [
        (
            GrantsWhatIsHeld,
            "exclusion::holds_of_many_tasks_do_not_overlap",
        ),
        (EndsEarly, "expiry::an_entry_lasts_at_least_its_ttl"),
        (
            SetsThenExpires,
            "expiry::a_dropped_attempt_leaves_no_entry_without_a_ttl",
        ),
        (
            StaysLockedWhenDropped,
            "lifecycle::a_dropped_call_leaves_the_store_usable",
        ),
        (
            ReportsLostGrantsAsNotApplied,
            "outages::a_request_that_is_reported_as_not_applied_was_not_applied",
        ),
        (
            ReportsLostReleasesAsNotApplied,
            "outages::a_request_that_is_reported_as_not_applied_was_not_applied",
        ),
        (
            SendsAgainWhenCut,
            "outages::a_request_is_not_repeated_after_its_connection_was_cut",
        ),
        (
            SendsAgainAfterLostAttempts,
            "outages::a_request_is_not_repeated_after_its_connection_was_cut",
        ),
        (
            ReportsCutsAsBusy,
            "faults::an_attempt_that_was_cut_off_is_never_busy",
        ),
        (
            DeletesWithoutComparing,
            "expiry::a_holder_that_was_frozen_leaves_the_next_one_alone",
        ),
        (
            NeverEnds,
            "lifecycle::a_runtime_that_is_shut_down_leaves_no_lock_behind",
        ),
        (
            RenewsTheFirstOfABatch,
            "guards::two_hundred_locks_of_one_client_are_all_kept",
        ),
        (ForgetsOneOfMany, "scale::many_locks_are_held_at_once"),
        (
            BlocksTheThread,
            "lifecycle::locks_work_on_a_runtime_with_one_thread",
        ),
    ];
    let missed: Vec<_> = thread::scope(|scope| {
        let threads = rows.map(|(flaw, case)| {
            scope.spawn(move || miss::<false>(case, flaw).map(|why| (flaw, case, why)))
        });
        let missed = threads.map(|thread| thread.join().unwrap());
        missed.into_iter().flatten().collect()
    });
    assert!(missed.is_empty(), "not caught: {missed:#?}");
}

/// A busy server may still work on a request while it responds to later ones of other clients.
#[test]
fn an_attempt_that_arrives_late_is_not_taken_for_a_repeated_one() {
    let case = "outages::a_request_is_not_repeated_after_its_connection_was_cut";
    assert_eq!(rejection::<true>(case, ArrivesLate), None);
}

/// A broken store that declares itself slow.
struct Slow<const PAUSED: bool>(BrokenStore<PAUSED>);

impl<const PAUSED: bool> Fixture for Slow<PAUSED> {
    type Backend = Broken;
    const PAUSED: bool = PAUSED;
    const SLOW: bool = true;

    async fn start() -> Self {
        Self(BrokenStore::start().await)
    }

    async fn client(&self) -> Self::Backend {
        self.0.client().await
    }

    async fn cut_connections(&self) -> bool {
        self.0.cut_connections().await
    }
}

fn assert_resend_is_caught<F: Fixture>(flaw: Flaw) {
    let name = "a_request_is_not_repeated_after_its_connection_was_cut";
    let case = CASES.iter().find(|case| case.name == name).unwrap();
    FLAW.set(flaw);
    let panic = catch_unwind(|| case.run::<F>()).unwrap_err();
    let panic = panic.downcast::<&str>().unwrap();
    assert!(panic.contains("an attempt was retried"), "{panic}");
}

/// The cuts come late enough for attempts to reach a slow store.
#[test]
fn a_resend_to_a_slow_store_is_caught_in_real_time() {
    assert_resend_is_caught::<Slow<false>>(SendsAgainToASlowStore);
}

/// The cuts come before the tasks have made their limited number of calls.
#[test]
fn a_resend_to_a_slow_store_is_caught_in_virtual_time() {
    assert_resend_is_caught::<Slow<true>>(SendsAgainWhenCut);
}

/// A broken store with the highest latency that the cases allow.
struct Distant(BrokenStore);

impl Fixture for Distant {
    type Backend = Faulty<Broken>;
    const PAUSED: bool = true;

    async fn start() -> Self {
        Self(BrokenStore::start().await)
    }

    async fn client(&self) -> Self::Backend {
        Faulty::around(self.0.client().await).with_latency(Duration::from_millis(150))
    }
}

/// The greedy holder works longer on a distant store.
#[test]
fn a_starved_waiter_is_caught_at_high_latency_too() {
    let name = "a_waiter_is_served_beside_a_greedy_one";
    let case = CASES.iter().find(|case| case.name == name).unwrap();
    case.run::<Distant>();
    FLAW.set(FavoursTheLastHolder);
    let panic = catch_unwind(|| case.run::<Distant>()).unwrap_err();
    let panic = panic.downcast::<String>().unwrap();
    assert!(panic.contains("the waiter is served in the end"), "{panic}");
}

#[test]
fn every_verdict_has_a_row_in_the_table() {
    for verdict in Verdict::all() {
        let is_row = TABLE
            .iter()
            .copied()
            .flatten()
            .any(|(flaw, cases)| cases.iter().any(|case| verdict.applies_to(case, *flaw)));
        assert!(is_row, "no row of {} and {}", verdict.flaw, verdict.case);
    }
}

/// Cases with several processes are tested in `processes.rs`, because these broken backends live in
/// one process.
#[test]
fn every_case_catches_something() {
    let tested: HashSet<_> = Verdict::all().map(|verdict| verdict.case).collect();
    let idle: Vec<_> = CASES
        .iter()
        .filter(|case| !case.needs.contains(&Gap::Processes))
        .map(Case::path)
        .filter(|case| !tested.contains(case.as_str()))
        .collect();
    assert!(idle.is_empty(), "no verdict on any flaw for {idle:#?}");
}

mod no_flaw {
    lock_testkit::backend_tests!(fixture = super::BrokenStore, only conformance);
}
