//! The suite passes correct stores with the seeds that lead to their rare behaviour.

use std::process::Command;
use std::{env, thread};

use lock_testkit::{CASES, Fixture};

use crate::conformance::Records;

/// A process reads its seed once, so the current test runs itself again with these variables.
fn with_variables(variables: &[(&str, &str)], test: impl FnOnce()) {
    const IS_CHILD: &str = "FENCELOCK_TEST_HAS_FIXED_SEED";
    if env::var_os(IS_CHILD).is_some() {
        return test();
    }
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .env_remove("FENCELOCK_LONG")
        .env_remove("FENCELOCK_CASES")
        .envs([(IS_CHILD, "1"), ("FENCELOCK_STRICT", "1")])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}");
}

fn run<F: Fixture>(name: &str) {
    let case = CASES.iter().find(|case| case.name == name).unwrap();
    case.run::<F>();
}

#[test]
fn a_lock_is_renewed_although_the_first_read_was_fast() {
    with_variables(&[("FENCELOCK_SEED", "5")], || {
        run::<Records<true>>("a_held_lock_is_renewed_for_as_long_as_it_is_held");
    });
}

fn serve_beside_a_greedy_holder() {
    run::<Records<false, true>>("a_waiter_is_served_beside_a_greedy_one");
}

#[test]
fn a_distant_waiter_is_served_beside_a_greedy_holder() {
    with_variables(&[("FENCELOCK_SEED", "3")], serve_beside_a_greedy_holder);
}

#[test]
fn a_distant_waiter_is_served_beside_a_greedy_holder_in_the_long_run() {
    let variables = [("FENCELOCK_SEED", "7"), ("FENCELOCK_LONG", "1")];
    with_variables(&variables, serve_beside_a_greedy_holder);
}
