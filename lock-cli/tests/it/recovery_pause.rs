//! `fencelock run` during the recovery pause of a Redis that has restarted.

use std::process::Command;

use fencelock::Moment;
use lock_testkit::tcp_proxy::TcpProxy;
use rustix::process::Signal;
use serde_json::Value;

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
fn status_list_and_watch_show_the_pause_and_write_nothing() {
    let (stage, _) = restarted("1h");
    let marker = || stage.server.cli(&["GET", "{0}:fencelock:tag:recovery"]);
    let before = marker();
    let tool = |arguments: &str, length: &str| {
        let mut command = stage.tool(arguments.split(' '));
        let url = format!("{}?recovery_pause={length}", stage.server.url());
        command.env("LOCK_URL", url);
        command
    };
    let printed = |arguments, length| {
        let output = Tool::start(tool(arguments, length)).output();
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for arguments in ["status --key k", "status --key k --all"] {
        let text = printed(arguments, "1h");
        assert!(text.starts_with("free "), "{text}");
        assert!(text.contains("recovery pause until 2"), "{text}");
        assert!(printed(arguments, "0").starts_with("free\n"));
    }
    for arguments in ["status --key k --json", "status --key k --all --json"] {
        let json: Value = serde_json::from_str(&printed(arguments, "1h")).unwrap();
        assert!(json["pause_ms"].as_u64() > Some(3_000_000), "{json}");
    }
    for arguments in ["list", "list --table"] {
        assert!(printed(arguments, "1h").contains("recovery pause until"));
        assert!(!printed(arguments, "0").contains("pause"));
    }
    let status = "status --key k --prefix unused: --busy-code 1";
    assert_eq!(printed(status, "1h"), "free\n");
    let check = printed("check --prefix unused:", "1h");
    assert!(check.contains(r#"with the prefix "unused:""#), "{check}");

    let mut watch = tool("watch --key k", "1h");
    watch.stdout(std::fs::File::create(stage.path("log")).unwrap());
    let _watch = Tool::start(watch);
    eventually("the pause", || stage.read("log").contains("recovery pause"));
    assert_eq!(marker(), before);
    stage.server.cli(&["FLUSHALL"]);
    eventually("its end", || stage.read("log").ends_with("  free"));
}

#[test]
fn status_shows_the_pause_of_a_slow_server() {
    let (stage, _) = restarted("1h");
    let proxy = TcpProxy::start(stage.server.port());
    proxy.set_delay(SECOND * 6 / 10);
    let url = format!("redis://127.0.0.1:{}?recovery_pause=1h", proxy.port());
    let text = crate::common::printed(stage.tool(["status", "--key", "k", "--url", &url]));
    assert!(text.contains("recovery pause until"), "{text}");
}

#[test]
fn status_shows_the_pause_of_a_quorum_if_no_majority_grants_locks() {
    let stages = [
        restarted("1h").0,
        restarted("1h").0,
        Stage::new(),
        Stage::new(),
    ];
    for (members, is_paused) in [(&stages[..3], true), (&stages[1..], false)] {
        let urls = members
            .iter()
            .map(|stage| stage.server.url() + "?recovery_pause=1h");
        let mut status = stages[0].tool(["status", "--key", "k"]);
        status.env("LOCK_URL", Vec::from_iter(urls).join(" "));
        let text = crate::common::printed(status);
        assert_eq!(text.contains("recovery pause"), is_paused, "{text}");
    }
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

/// The reclaim lowers the deadline to less than the grace, for longer than the command's interval
/// between two looks at it.
#[test]
fn a_command_with_a_long_grace_survives_a_slow_reclaim() {
    let mut stage = Stage::new();
    let proxy = TcpProxy::start(stage.server.port());
    let script = "echo >started; until [ -e end ]; do sleep 0.05; done";
    let mut command = stage.run("--ttl 10h --grace 1h", script);
    let url = format!("redis://{}?recovery_pause=5m", proxy.address());
    command.env("LOCK_URL", url);
    let tool = Tool::start(command);
    stage.read("started");
    proxy.set_delay(SECOND / 4);
    stage.server.restart_empty();
    eventually("the lock is reclaimed and renewed", || {
        stage.server.cli(&["PTTL", "k"]).integer() > 3_600_000
    });
    std::fs::write(stage.path("end"), "").unwrap();
    let output = tool.output();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}
