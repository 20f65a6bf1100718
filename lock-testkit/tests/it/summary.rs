//! `scripts/summary` counts a test that did not run as skipped, and not as passed.

use std::io::Write as _;
use std::process::{Command, Stdio};

use lock_testkit::server::Program;

fn summary(log: &str, is_ci: bool) -> (Vec<String>, bool) {
    summary_with(&[], log, is_ci)
}

/// The lines that the script prints for `log`, and whether it succeeds.
fn summary_with(options: &[&str], log: &str, is_ci: bool) -> (Vec<String>, bool) {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/summary"));
    script
        .args(options)
        .env("CI", if is_ci { "true" } else { "" });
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
    program.env("FENCELOCK_STRICT", "1");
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
fn a_declared_gap_is_not_applicable_and_a_missing_server_is_a_skip() {
    let log = log_of(&[
        "gaps::least::exclusion::a_lock_is_not_reentrant",
        "gaps::least::fencing::tokens_fit_into_53_bits",
        "gaps::least::fencing::tokens_rise_across_eviction",
        "gaps::least::counted::the_smallest_limit_counts",
        "summary::valkey_is_available_exactly_if_its_variable_is_set",
    ]);
    let (lines, is_ok) = summary(&log, false);
    assert_eq!(lines.last().unwrap(), "1 passed, 0 failed, 1 skipped");
    assert!(is_ok);
    // One line for each reason, and one for the counts.
    assert_eq!(lines.len(), 4, "{lines:#?}");
    let gaps = "2 not applicable, because of the declared gaps".to_owned();
    assert!(lines.contains(&gaps), "{lines:#?}");
}

#[test]
fn a_run_in_which_all_tests_are_skipped_fails() {
    let log = log_of(&["summary::valkey_is_available_exactly_if_its_variable_is_set"]);
    let (lines, is_ok) = summary(&log, false);
    assert_eq!(lines[1..], ["no test ran", "0 passed, 0 failed, 1 skipped"]);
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
    let killed = "EXITED: lock-redis/it, with status 134";
    for line in [killed, "error: could not compile `lock-redis`"] {
        let (lines, is_ok) = summary(line, false);
        assert_eq!(
            lines,
            [&format!("FAILED: {line}"), "0 passed, 1 failed, 0 skipped"]
        );
        assert!(!is_ok);
    }
}

#[test]
fn ci_allows_only_the_listed_skips() {
    for (skip, is_allowed) in [
        ("SKIPPED: one, because it needs systemd-analyze", true),
        ("SKIPPED: one, because it rains", false),
    ] {
        let log = format!("{skip}\ntest result: ok. 2 passed; 0 failed; 0 ignored\n");
        let (lines, is_ok) = summary(&log, false);
        assert!(is_ok && lines[1].ends_with(" 1 skipped"), "{lines:?}");
        assert_eq!(summary(&log, true).1, is_allowed, "{skip}");
    }
}

#[test]
fn the_second_run_of_an_inconclusive_test_is_final() {
    const STALL: &str = "thread 'one' panicked at a.rs:1:1:\nINCONCLUSIVE after a stall\n";
    const AGAIN: &str = "== a/it, once more and alone\n";
    let failure = |panics: &str| {
        let result = "test result: FAILED. 0 passed; 1 failed; 0 ignored";
        format!("---- one stdout ----\n{panics}failures:\n{result}\n")
    };
    let to_repeat = |log: &str| summary_with(&["--inconclusive"], log, true).0;
    let first = format!("== a/it\n{}", failure(STALL));
    assert_eq!(to_repeat(&first), ["a/it one"]);
    assert!(!summary(&first, true).1);
    for (second, counts) in [
        ("test result: ok. 1 passed; 0 failed", "1 passed, 0 failed"),
        (&failure(STALL), "0 passed, 1 failed"),
    ] {
        let (lines, is_ok) = summary(&format!("{first}{AGAIN}{second}"), true);
        assert!(lines[0].starts_with("1 inconclusive"), "{lines:?}");
        assert!(lines.last().unwrap().starts_with(counts), "{lines:?}");
        assert_eq!(is_ok, counts.ends_with("0 failed"));
    }
    let panics = format!("thread 'task' panicked at a.rs:1:1:\ntwo holders\n{STALL}");
    assert!(to_repeat(&failure(&panics)).is_empty());
}

#[test]
fn a_program_that_exits_before_its_result_counts_as_failed() {
    let log = "test result: ok. 2 passed; 0 failed; 0 ignored\n== a/it\n-- a/it took 1 s\n";
    let (lines, is_ok) = summary(log, false);
    assert_eq!(lines[0], "FAILED: a/it ended without a result");
    assert!(!is_ok);
}
