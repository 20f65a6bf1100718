//! `scripts/summary` counts a test that did not run as skipped, and not as passed.

use std::io::Write as _;
use std::process::{Command, Stdio};

use lock_testkit::server::Program;

/// The lines that the script prints for `log`, and whether it succeeds.
fn summary(log: &str, is_ci: bool) -> (Vec<String>, bool) {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/summary"));
    script.env("CI", if is_ci { "true" } else { "" });
    let script = script.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = script.spawn().unwrap();
    let input = script.stdin.as_mut().unwrap();
    input.write_all(log.as_bytes()).unwrap();
    let output = script.wait_with_output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    let lines = printed.trim().lines().map(|line| line.trim().to_owned());
    (lines.collect(), output.status.success())
}

/// What these tests of this program print, without Valkey.
fn log_of(tests: &[&str]) -> String {
    let mut program = Command::new(std::env::current_exe().unwrap());
    for variable in ["CI", "FENCELOCK_VALKEY_SERVER", "RUST_TEST_NOCAPTURE"] {
        program.env_remove(variable);
    }
    let output = program.arg("--exact").args(tests).output().unwrap();
    String::from_utf8([output.stderr, output.stdout].concat()).unwrap()
}

/// Also an input of the next test.
#[test]
fn valkey_is_available_exactly_if_its_variable_is_set() {
    let is_set = |variable| std::env::var_os(variable).is_some();
    let is_here = std::panic::catch_unwind(|| Program::Valkey.is_here()).ok();
    match (is_set("FENCELOCK_VALKEY_SERVER"), is_set("CI")) {
        (false, true) => assert_eq!(is_here, None, "CI skips no test"),
        (expected, _) => assert_eq!(is_here, Some(expected)),
    }
}

#[test]
fn tests_that_lack_a_capability_an_ability_or_a_server_count_as_skipped() {
    let log = log_of(&[
        "gaps::least::exclusion::a_lock_is_not_reentrant",
        "gaps::least::fencing::tokens_fit_into_53_bits",
        "gaps::least::fencing::tokens_rise_across_eviction",
        "gaps::least::counted::the_smallest_limit_counts",
        "gaps::away::exclusion::a_lock_is_not_reentrant",
        "summary::valkey_is_available_exactly_if_its_variable_is_set",
    ]);
    let (lines, is_ok) = summary(&log, false);
    assert_eq!(lines.last().unwrap(), "1 passed, 0 failed, 5 skipped");
    assert!(is_ok);
    // One line for each reason, and one for the filters.
    assert_eq!(lines.len(), 6, "{lines:#?}");
    let gaps = "2 skipped, because of the declared gaps".to_owned();
    assert!(lines.contains(&gaps), "{lines:#?}");
}

#[test]
fn a_run_in_which_all_tests_are_skipped_fails() {
    let log = log_of(&["gaps::away::exclusion::a_lock_is_not_reentrant"]);
    let (lines, is_ok) = summary(&log, false);
    assert_eq!(lines[2..], ["no test ran", "0 passed, 0 failed, 1 skipped"]);
    assert!(!is_ok);
}

#[test]
fn the_counts_of_all_programs_follow_the_failures() {
    let log = "\
SKIPPED: all tests on valkey-server=9.1
test one ... SKIPPED: two, because it rains
ok
test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; 7 filtered out; finished in 0.00s
== lock-redis it on Redis 8.8
---- three stdout ----
thread 'three' panicked at a.rs:1:1:
two holders
failures:
test result: FAILED. 3 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s
";
    let expected = [
        "1 skipped, because it rains",
        "7 did not match the filters",
        "FAILED: three, in lock-redis it on Redis 8.8",
        "thread 'three' panicked at a.rs:1:1:",
        "two holders",
        "4 passed, 1 failed, 1 skipped",
    ];
    let (lines, is_ok) = summary(log, false);
    assert_eq!(lines, expected);
    assert!(!is_ok);
}

#[test]
fn an_ignored_test_counts_as_skipped_and_fails_in_ci() {
    let log = "test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out\n";
    for is_ci in [false, true] {
        let (lines, is_ok) = summary(log, is_ci);
        assert_eq!(lines.last().unwrap(), "2 passed, 0 failed, 1 skipped");
        assert_eq!(is_ok, !is_ci);
    }
}

#[test]
fn a_program_that_is_killed_or_does_not_compile_counts_as_failed() {
    let killed = "  process didn't exit successfully: `it` (signal: 6, SIGABRT)";
    for line in [killed, "error: could not compile `lock-redis`"] {
        let (lines, is_ok) = summary(line, false);
        assert_eq!(
            lines,
            [&format!("FAILED: {line}"), "0 passed, 1 failed, 0 skipped"]
        );
        assert!(!is_ok);
    }
}
