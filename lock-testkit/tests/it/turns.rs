//! Which cases wait for a heavy case, and which run with `FENCELOCK_CASES=protocol`.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, thread};

use lock_testkit::{CASES, Fixture, Scripted, eventually_blocking, run_case};

const HEAVY: &str = "two_holds_never_overlap";
const LIGHT: &str = "a_lock_is_not_reentrant";

struct Store<const PAUSED: bool>;

impl<const PAUSED: bool> Fixture for Store<PAUSED> {
    type Backend = Scripted;
    const PAUSED: bool = PAUSED;

    async fn start() -> Self {
        Self
    }

    async fn client(&self) -> Scripted {
        Scripted::honest()
    }
}

/// Runs `body` in the place of the case `name`.
fn run<const PAUSED: bool>(name: &str, body: impl FnOnce()) {
    let case = CASES.iter().find(|case| case.name == name).unwrap();
    run_case(*case, async |_: Store<PAUSED>| body());
}

#[test]
fn only_a_heavy_case_in_real_time_waits_for_another() {
    // A failed case must not disable the turns.
    let failed = thread::spawn(|| run::<false>(HEAVY, || panic!("a failure")));
    failed.join().unwrap_err();
    let has_run = AtomicBool::new(false);
    thread::scope(|scope| {
        run::<false>(HEAVY, || {
            scope.spawn(|| run::<false>(HEAVY, || has_run.store(true, Ordering::SeqCst)));
            let others = scope.spawn(|| {
                run::<false>(LIGHT, || thread::sleep(Duration::from_millis(200)));
                run::<true>(HEAVY, || {});
            });
            eventually_blocking("the other cases end", || others.is_finished());
            assert!(!has_run.load(Ordering::SeqCst), "two heavy cases overlap");
        });
    });
    assert!(has_run.into_inner());
}

#[test]
fn a_run_of_the_protocol_leaves_out_the_cases_of_the_engine() {
    let mut program = Command::new(env::current_exe().unwrap());
    program.env("FENCELOCK_CASES", "protocol");
    let output = program.args([LIGHT, "a_stranger_cannot_release"]).output();
    let left_out = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(left_out.contains(LIGHT), "{left_out}");
    assert!(!left_out.contains("a_stranger"), "{left_out}");
}
