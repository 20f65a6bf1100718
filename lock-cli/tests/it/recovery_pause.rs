//! `fencelock run` during the recovery pause of a Redis that has restarted.

use std::process::Command;

use fencelock::Moment;
use rustix::process::Signal;

use crate::common::{SECOND, Stage, Tool, eventually};

/// The start of the warning about a pause.
const WARNING: &str = "the store grants no new locks for a while";

/// `fencelock run` with a recovery pause of `length`. The command creates the file `ran`.
fn run(stage: &Stage, length: &str, options: &str) -> Command {
    let mut command = stage.run(options, "touch ran");
    let url = format!("{}?recovery_pause={length}", stage.server.url());
    command.env("LOCK_URL", url);
    command
}

/// A stage whose server was in use, and has restarted from a snapshot with the marker of that use.
/// Also returns a moment before the restart.
fn restarted(length: &str) -> (Stage, Moment) {
    let mut stage = Stage::new();
    assert_eq!(Tool::start(run(&stage, length, "")).code(), 0);
    std::fs::remove_file(stage.path("ran")).unwrap();
    stage.server.cli(&["SAVE"]);
    let before = Moment::now();
    stage.server.restart();
    (stage, before)
}

#[test]
fn try_runs_the_command_after_the_pause() {
    let (stage, before) = restarted("4s");
    let output = Tool::start(run(&stage, "4s", "--try")).output();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(before.elapsed() >= 4 * SECOND && stage.path("ran").exists());
    // On a slow machine, the rest of the pause is too short for a warning.
    assert!(String::from_utf8_lossy(&output.stderr).lines().count() <= 1);
}

#[test]
fn a_long_pause_is_explained_once_and_a_limit_a_holder_or_a_signal_ends_the_wait() {
    let (stage, _) = restarted("1h");
    for options in ["--wait 0", "--wait 1s"] {
        let output = Tool::start(run(&stage, "1h", options)).output();
        assert_eq!(output.status.code(), Some(69), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("recovery_pause"));
    }
    for options in ["--try", "--verbose", "--try --once-per month"] {
        let mut command = run(&stage, "1h", options);
        command.stderr(std::fs::File::create(stage.path("log")).unwrap());
        let tool = Tool::start(command);
        eventually(WARNING, || stage.read("log").contains(WARNING));
        tool.signal(Signal::TERM);
        assert_eq!(tool.code(), 143);
        assert_eq!(stage.read("log").matches("pause ends in").count(), 1);
    }
    let url = format!("{}?recovery_pause=1h", stage.server.url());
    let check = Tool::start(stage.tool(["check", "--url", &url])).output();
    let findings = String::from_utf8_lossy(&check.stdout);
    assert!(findings.contains("warning  recovery"), "{findings}");
    assert_eq!(check.status.code(), Some(0), "{findings}");
    stage.server.cli(&["SET", "k", "another", "EX", "600"]);
    assert_eq!(Tool::start(run(&stage, "1h", "--try")).code(), 75);
    assert!(!stage.path("ran").exists());
}

#[test]
fn an_ambiguous_length_is_rejected() {
    let stage = Stage::new();
    for length in ["2M", "1%2030m", "30"] {
        assert_eq!(Tool::start(run(&stage, length, "")).code(), 64, "{length}");
    }
}

#[test]
fn a_command_and_a_leader_survive_an_empty_restart() {
    for subcommand in ["run", "lead"] {
        let mut stage = Stage::new();
        let script = "echo started >>starts; until [ -e end ]; do sleep 0.05; done";
        let mut command = stage.tool([
            subcommand, "--key", "k", "--ttl", "10m", "--", "sh", "-c", script,
        ]);
        command.env(
            "LOCK_URL",
            format!("{}?recovery_pause=1h", stage.server.url()),
        );
        let tool = Tool::start(command);
        eventually("the start", || stage.path("starts").exists());
        stage.server.restart_empty();
        eventually("the lock is back", || stage.is_held());
        std::fs::write(stage.path("end"), "").unwrap();
        assert_eq!(tool.code(), 0, "{subcommand}");
        assert_eq!(stage.read("starts").lines().count(), 1);
    }
}
