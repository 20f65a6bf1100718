//! `fencelock run --backoff`. The library's tests check the times of the starts in virtual time.

use std::assert_matches;
use std::fs;

use rustix::process::Signal;
use serde_json::Value;

use crate::common::{Stage, Tool, code, daily, eventually, now, printed, told};

/// Starts `script` on `count` machines, as a job with three starts per minute. The time zone makes
/// that minute begin now.
fn start_machines(stage: &Stage, count: usize, script: &str) -> Vec<Tool> {
    let zone = format!("NOW+0:00:{:02}", now() / 1000 % 60);
    let options = format!(
        "--once-per minute --time-zone {zone} --max-starts 3 --backoff --wait 1h --done-code 0"
    );
    let machine = |_| Tool::start(stage.run(&options, script));
    (0..count).map(machine).collect()
}

fn sorted_codes(machines: Vec<Tool>) -> Vec<i32> {
    let mut codes: Vec<_> = machines.into_iter().map(Tool::code).collect();
    codes.sort_unstable();
    codes
}

/// Lets a daily job fail twice, so that its backoff is 13 minutes. Returns its options without
/// `--backoff`.
fn fail_twice(stage: &Stage) -> String {
    let limited = format!("{} --max-starts 3", daily());
    for _ in 0..2 {
        assert_eq!(code(stage.run(&limited, "exit 3")), 3);
    }
    limited
}

fn counted(stage: &Stage) -> Value {
    let job: Value = printed(stage.tool(["jobs", "--json"])).parse().unwrap();
    job["starts"]["count"].clone()
}

/// Starts a run, and returns when it waits for the backoff.
fn start_waiting(stage: &Stage, limited: &str) -> Tool {
    let options = format!("{limited} --backoff --done-code 7 --verbose");
    let mut command = stage.run(&options, "touch ran");
    command.stderr(fs::File::create(stage.path("log")).unwrap());
    let tool = Tool::start(command);
    eventually("the run waits", || {
        stage.read("log").contains("waiting for the backoff")
    });
    tool
}

#[test]
fn three_machines_survive_a_short_outage_of_their_job() {
    let stage = Stage::new();
    // The outage ends two to three seconds after the first start.
    let script = "date +%s >> starts; [ $(date +%s) -ge $(($(head -n 1 starts) + 3)) ] || exit 3; \
                  echo >> successes";
    let codes = sorted_codes(start_machines(&stage, 3, script));
    assert_matches!(codes[..], [0, 0 | 3, 0 | 3], "{codes:?}");
    assert_eq!(fs::read_to_string(stage.path("successes")).unwrap(), "\n");
}

#[test]
fn a_job_that_always_fails_starts_exactly_three_times() {
    let stage = Stage::new();
    let machines = start_machines(&stage, 4, "date +%s >> starts; exit 3");
    assert_eq!(sorted_codes(machines), [3, 3, 3, 80]);
    let starts = stage.read("starts");
    let starts: Vec<u64> = starts.lines().map(|line| line.parse().unwrap()).collect();
    assert!(
        starts.len() == 3 && starts[2] >= starts[0] + 4,
        "{starts:?}"
    );
}

#[test]
fn a_wait_that_ends_first_is_busy_uses_no_start_and_says_when_the_next_is_due() {
    for stage in Stage::of_each_store() {
        let limited = fail_twice(&stage);
        for (options, expected) in [
            ("--wait 200ms", 75),
            ("--wait 0 --busy-code 9 --done-code 0", 9),
            ("--try --busy-code 0", 0),
        ] {
            let options = format!("{limited} --backoff {options}");
            let (exit_code, said) = told(stage.run(&options, "touch ran"));
            assert_eq!(exit_code, expected, "{said}");
            assert_eq!(said.matches("next start is due in ").count(), 1, "{said}");
        }
        assert!(!stage.path("ran").exists() && stage.is_free());
        assert_eq!(counted(&stage), 2);

        printed(stage.tool(["jobs", "--key", "k", "--reset-starts"]));
        let options = format!("{limited} --backoff --try");
        assert_eq!(code(stage.run(&options, "exit 4")), 4);
    }
}

#[test]
fn a_signal_ends_the_wait_and_uses_no_start() {
    let stage = Stage::new();
    let waiting = start_waiting(&stage, &fail_twice(&stage));
    assert!(stage.is_free());
    waiting.signal(Signal::TERM);
    assert_eq!(waiting.code(), 143);
    assert_eq!(counted(&stage), 2);
}

#[test]
fn a_run_without_the_flag_does_not_wait_and_its_success_ends_the_wait() {
    let stage = Stage::new();
    let limited = fail_twice(&stage);
    let waiting = start_waiting(&stage, &limited);
    assert_eq!(code(stage.run(&limited, "true")), 0);
    assert_eq!(waiting.code(), 7);
    assert!(!stage.path("ran").exists());
}
