//! `--takeover-delay` of `run` and `lead`.

use rustix::process::Signal;

use crate::common::{Stage, Tool, eventually, printed, told};

/// Starts `task` with a delay that does not end during the test, and waits until it has begun.
fn start_waiting(stage: &Stage, task: &str) -> Tool {
    let arguments = format!("{task} -k k --label me --ttl 9s --takeover-delay 1h -- touch ran");
    let mut command = stage.tool(arguments.split(' '));
    command.stderr(std::fs::File::create(stage.path("log")).unwrap());
    let tool = Tool::start(command);
    wait_for_delays(stage, 1);
    tool
}

fn wait_for_delays(stage: &Stage, count: usize) {
    let line = "waiting for the takeover delay of 1h";
    eventually(line, || stage.read("log").matches(line).count() >= count);
}

#[test]
fn after_a_flush_two_commands_overlap_only_without_the_delay() {
    // The control's long ttl makes its overlap certain on a slow machine too.
    for (options, expected) in [
        ("--ttl 10m --grace 1s", "overlap\n"),
        ("--ttl 4s --takeover-delay 4s", "alone\n"),
    ] {
        let stage = Stage::new();
        let ignores_sigterm = "trap '' TERM; echo $$ > pid; exec sleep 1000";
        let _first = Tool::start(stage.run(options, ignores_sigterm));
        stage.read("pid");
        stage.server.cli(&["FLUSHALL"]);
        let script = "read pid < pid; kill -0 $pid && echo overlap || echo alone";
        assert_eq!(printed(stage.run(options, script)), expected);
    }
}

#[test]
fn run_exits_without_its_command_if_the_lock_is_lost_during_the_delay() {
    let stage = Stage::new();
    let tool = start_waiting(&stage, "run --verbose");
    stage.server.cli(&["FLUSHALL"]);
    assert_eq!(tool.code(), 79);
    assert!(stage.read("log").contains("the command has not started"));
    assert!(!stage.path("ran").exists());
}

#[test]
fn lead_competes_again_after_a_loss_during_the_delay_and_releases_on_sigterm() {
    let stage = Stage::new();
    let tool = start_waiting(&stage, "lead");
    stage.server.cli(&["FLUSHALL"]);
    wait_for_delays(&stage, 2);
    assert!(printed(stage.tool(["status", "-k", "k"])).contains("\"me\""));
    tool.signal(Signal::TERM);
    assert_eq!(tool.code(), 143);
    assert!(!stage.is_held() && !stage.path("ran").exists());
    assert!(!stage.read("log").contains("leading"));
}

#[test]
fn a_delay_that_cannot_work_is_a_usage_error() {
    let stage = Stage::new();
    for (options, advice) in [
        ("--ttl 31s", "at least 31s"),
        ("--hold-at-most 41s", "longer than 45s"),
        ("--once-per day", "record of the last run"),
        ("--every 1h", "record of the last run"),
        ("--leave-to-expire", "record of the last run"),
    ] {
        let (code, said) = told(stage.run(&format!("--takeover-delay 30s {options}"), "true"));
        assert!(code == 64 && said.contains(advice), "{code}: {said}");
    }
}
