//! After a success, `run` holds the lock until the command's background processes have ended.

use std::fs::{self, File};

use rustix::process::Signal;

use crate::common::{Stage, Tool, code, daily, eventually, is_alive, printed, told};

/// Leaves a background process that never ends.
const FORGETS_HELPER: &str = "sleep 1000 & echo $! > helper";

/// Runs `script` with bash, and returns when `fencelock` says that it waits for a process.
fn start_waiting(stage: &Stage, options: &str, script: &str) -> Tool {
    let words = format!("run --key k --grace 200ms {options} -- bash -c");
    let mut command = stage.tool(words.split_whitespace().chain([script]));
    command.stderr(File::create(stage.path("log")).unwrap());
    let tool = Tool::start(command);
    let said = stage.read("log");
    assert!(said.contains("waiting for"), "{options}: {said}");
    tool
}

#[test]
fn a_script_with_a_slow_background_step_has_its_whole_output() {
    let step = "until [ -e go ]; do sleep 0.02; done; gzip > out.gz";
    for script in [
        format!("seq 1000 > >({step})"),
        format!("seq 1000 | {{ {step}; }} &"),
    ] {
        let stage = Stage::new();
        let tool = start_waiting(&stage, &daily(), &script);
        assert!(stage.is_held());
        assert!(printed(stage.tool(["jobs"])).contains("running"));
        fs::write(stage.path("go"), "").unwrap();
        assert_eq!(tool.code(), 0);

        let mut unpack = stage.program("gunzip");
        let output = unpack.args(["-c", "out.gz"]).output().unwrap().stdout;
        assert_eq!(String::from_utf8(output).unwrap().lines().count(), 1000);
        assert_eq!(stage.read("log").lines().count(), 1);
        assert!(printed(stage.tool(["jobs"])).contains("done"));
        assert_eq!(code(stage.run(&daily(), "true")), 75);
    }
}

#[test]
fn a_short_wait_is_silent() {
    let stage = Stage::new();
    let command = stage.run("--ttl 5m --grace 2m", "sleep 0.1 &");
    assert_eq!(told(command), (0, String::new()));
}

/// Runs a command whose helper exceeds the limit of the wait.
fn assert_helper_is_ended(stage: &Stage, options: &str) {
    let (code, said) = told(stage.run(options, FORGETS_HELPER));
    let helper = stage.pid("helper");
    let name = format!("process {} (sleep)", helper.as_raw_nonzero());
    let last_line = said.lines().last().unwrap_or_default();
    assert!(code == 79 && last_line.contains(&name), "{code}: {said}");
    assert!(!is_alive(helper));
}

#[test]
fn a_forgotten_helper_fails_the_run_after_twenty_ttls() {
    let stage = Stage::new();
    assert_helper_is_ended(&stage, "--ttl 2s --grace 200ms");
    assert!(!stage.is_held());
}

#[test]
fn a_forgotten_helper_fails_a_job_and_uses_up_its_period() {
    let stage = Stage::new();
    let options = format!("{} --grace 5s --hold-at-most 9s", daily());
    assert_helper_is_ended(&stage, &options);
    assert_eq!(
        code(stage.run(&format!("{options} --done-code 9"), "true")),
        9
    );
    assert_eq!(code(stage.tool(["jobs", "--max-age", "1h"])), 1);
    let jobs = printed(stage.tool(["jobs"]));
    assert!(jobs.contains("failed (held too long)"), "{jobs}");
}

#[test]
fn a_forgotten_helper_uses_up_the_interval() {
    let stage = Stage::new();
    assert_helper_is_ended(&stage, "--every 1h --grace 5s --hold-at-most 9s");
    assert!(stage.server.cli(&["TTL", "k"]).integer() > 3000);
}

#[test]
fn a_reload_signal_does_not_reach_the_background_step() {
    crate::common::let_children_get_sighup();
    let stage = Stage::new();
    let script = "{ until [ -e go ]; do sleep 0.02; done; echo whole > out; } &";
    let tool = start_waiting(&stage, &daily(), script);
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2] {
        tool.signal(signal);
    }
    // A slow machine can only hide a fault here.
    std::thread::sleep(std::time::Duration::from_millis(500));
    fs::write(stage.path("go"), "").unwrap();
    assert_eq!(tool.code(), 0);
    assert_eq!(stage.read("out").trim(), "whole");
    assert_eq!(code(stage.run(&daily(), "true")), 75);
}

#[test]
fn a_signal_during_the_wait_leaves_the_period_open() {
    for (options, signal) in [
        (daily(), Signal::TERM),
        (format!("{} --signal-command-only", daily()), Signal::TERM),
        ("--every 1h".to_owned(), Signal::TERM),
    ] {
        let stage = Stage::new();
        let tool = start_waiting(&stage, &options, FORGETS_HELPER);
        tool.signal(signal);
        assert_eq!(tool.code(), 128 + signal.as_raw(), "{options}");
        assert!(!is_alive(stage.pid("helper")));
        assert_eq!(code(stage.run(&options, "exit 3")), 3, "{options}");
    }
}

#[test]
fn a_worker_whose_step_is_cut_off_after_a_signal_has_not_succeeded() {
    let stage = Stage::new();
    let options = format!("{} --signal-command-only --grace 200ms", daily());
    let script = format!("trap 'exit 0' TERM; {FORGETS_HELPER}; wait");
    let tool = Tool::start(stage.run(&options, &script));
    stage.read("helper");
    tool.signal(Signal::TERM);
    assert_eq!(tool.code(), 143);
    assert_eq!(code(stage.run(&options, "exit 3")), 3);
}

#[test]
fn a_loss_during_the_wait_leaves_the_period_open() {
    let stage = Stage::new();
    let tool = start_waiting(&stage, &daily(), FORGETS_HELPER);
    stage.server.cli(&["DEL", "k"]);
    assert_eq!(tool.code(), 79);
    let helper = stage.pid("helper");
    eventually("the helper has ended", || !is_alive(helper));
    assert_eq!(code(stage.run(&daily(), "exit 3")), 3);
}

#[test]
fn the_processes_of_a_failed_command_and_of_a_leader_get_only_the_grace() {
    for (task, expected) in [("run", 3), ("lead", 0)] {
        let stage = Stage::new();
        let words = format!("{task} --key k --grace 500ms -- sh -c");
        let script = format!("{FORGETS_HELPER}; exit {expected}");
        let (code, said) = told(stage.tool(words.split(' ').chain([&*script])));
        assert!(
            code == expected && said.contains("may be incomplete"),
            "{said}"
        );
        assert!(!is_alive(stage.pid("helper")));
    }
}
