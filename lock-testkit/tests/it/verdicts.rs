//! What a stall or a slow store does to the verdict of a case, with and without strict mode.

use std::future::pending;
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use lock_testkit::stall::fail_unless_stalled;
use lock_testkit::{CASES, Fixture, Scripted, run_case};

const MS: Duration = Duration::from_millis(1);

/// Runs the current test again in a process with or without strict mode, and returns what it
/// prints. In that process, this runs `body` and returns `None`.
pub(crate) fn in_child(is_strict: bool, body: impl FnOnce()) -> Option<String> {
    if env::var_os("FENCELOCK_TEST_VERDICT").is_some() {
        body();
        return None;
    }
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .env("FENCELOCK_TEST_VERDICT", "")
        .env("FENCELOCK_STRICT", if is_strict { "1" } else { "0" })
        .env_remove("FENCELOCK_LONG")
        .output()
        .unwrap();
    Some(String::from_utf8([output.stderr, output.stdout].concat()).unwrap())
}

/// Checks that `body` is skipped without strict mode, and that it prints `verdict` with it.
fn assert_strict_verdict(body: fn(), verdict: &str) {
    let Some(lenient) = in_child(false, body) else {
        return;
    };
    assert!(
        lenient.contains("SKIPPED") && lenient.contains("1 passed"),
        "{lenient}"
    );
    let strict = in_child(true, body).unwrap();
    assert!(
        !strict.contains("SKIPPED") && strict.contains(verdict),
        "{strict}"
    );
}

/// Each request takes half a second.
struct Distant(Scripted);

impl Fixture for Distant {
    type Backend = Scripted;
    const PAUSED: bool = true;

    async fn start() -> Self {
        Self(Scripted::honest().with_latency(250 * MS))
    }

    async fn client(&self) -> Scripted {
        self.0.clone()
    }
}

#[test]
fn a_failure_after_a_stall_is_inconclusive() {
    let body = || fail_unless_stalled(200 * MS, 100 * MS, "8 of 8 locks are lost");
    assert_strict_verdict(body, "INCONCLUSIVE after a stall of 200ms: 8 of 8");
}

/// The rounds take more than eight minutes.
#[test]
fn a_slow_store_gets_all_rounds() {
    let body = || {
        let name = "tokens_rise_over_a_thousand_grants";
        CASES
            .iter()
            .find(|it| it.name == name)
            .unwrap()
            .run::<Distant>();
    };
    assert_strict_verdict(body, "1 passed");
}

#[test]
fn a_case_without_progress_fails() {
    let printed = in_child(true, || run_case(CASES[0], |_: Distant| pending()));
    assert!(printed.is_none_or(|it| it.contains("within 120s of its last progress")));
}
