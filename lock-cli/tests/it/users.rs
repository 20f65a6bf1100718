//! Steps that run as another user, under `su`, `runuser` or `sudo`. These tests need root.

use std::fs::{self, File};

use rustix::process::{Signal, kill_process};

use crate::common::{Stage, Tool, eventually, is_alive, printed};
use crate::terminal::Terminal;

/// A stage for steps of other users. `None` if the test is skipped.
fn stage_of_root() -> Option<Stage> {
    let stage = Stage::new();
    stage.open_to_all_users();
    let is_root = stage.can_run("runuser -u nobody true", "root and runuser");
    is_root.then_some(stage)
}

/// Starts a daemon, and a step that only SIGKILL ends.
const JOB: &str = "setsid sh -c 'echo $$ > daemon; exec sleep 100' &
    sh -c 'trap \"\" TERM; echo $$ > step; exec sleep 100'; echo done";

#[test]
fn a_step_under_su_ends_before_its_lock_is_free_but_a_daemon_does_not() {
    for command in [
        // This `su` ends together with a killed `fencelock`, which must have found its session.
        "exec su nobody -s /bin/sh -c 'sleep 2; . ./job'",
        "runuser nobody -s /bin/sh -c '. ./job'; echo done",
        "su root -s /bin/sh -c 'su nobody -s /bin/sh -c \". ./job\"; true'; true",
    ] {
        // Without a signal, the lock is lost.
        for signal in [Some(Signal::TERM), Some(Signal::KILL), None] {
            let Some(stage) = stage_of_root() else { return };
            fs::write(stage.path("job"), JOB).unwrap();
            let tool = Tool::start(stage.run("--ttl 9s --grace 0.5", command));
            let processes = [stage.pid("step"), stage.pid("daemon")];
            if let Some(signal) = signal {
                tool.signal(signal);
                eventually("the lock is released", || !stage.is_held());
            } else {
                stage.server.cli(&["DEL", "k"]);
                eventually("fencelock has ended", || !is_alive(tool.pid()));
            }
            let alive = processes.map(is_alive);
            for process in processes.into_iter().filter(|it| is_alive(*it)) {
                kill_process(process, Signal::KILL).unwrap();
            }
            assert_eq!(alive, [false, true], "{command}, {signal:?}");
        }
    }
}

#[test]
fn a_process_that_su_leaves_behind_gets_the_grace_to_finish() {
    let Some(stage) = stage_of_root() else { return };
    let job = "su nobody -s /bin/sh -c 'sleep 3; (sleep 0.5; echo late > log) >&- 2>&- &'";
    printed(stage.run("", job));
    assert_eq!(fs::read_to_string(stage.path("log")).unwrap(), "late\n");
}

/// Waits for the lock as `nobody`, who cannot open the terminals of root. That user may have no
/// access to the build directory, so it gets a copy of the program.
const WAITER: &str =
    "cp \"$FENCELOCK\" fencelock; runuser -u nobody -- ./fencelock run --key k --wait 5m -- true";

#[test]
fn another_user_is_told_of_a_long_wait() {
    let Some(stage) = stage_of_root() else { return };
    stage.server.cli(&["SET", "k", "other"]);
    let shell = format!("script -qf -c '{WAITER}' screen; echo > ended");
    let _person = Terminal::start(&stage, &shell);
    let reason = "waiting for the lock, which is held";
    eventually(reason, || stage.read("screen").contains(reason));
    stage.server.cli(&["DEL", "k"]);
    stage.read("ended");
}

#[test]
fn the_notice_of_a_wait_appears_on_no_other_terminal_than_standard_error() {
    let Some(stage) = stage_of_root() else { return };
    stage.server.cli(&["SET", "k", "other"]);
    fs::write(
        stage.path("job"),
        format!("{WAITER} 2> $OUTER; echo $? > code"),
    )
    .unwrap();
    let shell = "OUTER=$(tty) script -qf -c 'sh job' screen; echo > ended";
    let _person = Terminal::start(&stage, shell);
    eventually("it waits", || stage.waiters() == 1);
    stage.server.cli(&["PEXPIRE", "k", "3000"]);
    stage.read("ended");
    assert_eq!(stage.read("code"), "0");
    let screen = stage.read("screen");
    assert!(!screen.contains("waiting"), "{screen}");
}

/// Runs its arguments as `nobody`, who may use sudo in this mount namespace only. Like
/// [`WAITER`], it gets a copy of the program.
const AS_NOBODY: &str = "set -e
    echo 'Defaults !fqdn, !syslog, !use_pty' > sudoers
    echo 'nobody ALL=(daemon) NOPASSWD: ALL' >> sudoers
    chmod 440 sudoers
    mount --bind sudoers /etc/sudoers
    cp \"$FENCELOCK\" fencelock
    exec setpriv --reuid nobody --regid \"$(id -g nobody)\" --clear-groups \"$@\"";

/// Starts a job whose step `fencelock` cannot signal, and which ends when the file `go` exists.
/// Standard error goes to the file `log`. `None` if the test is skipped.
fn start_with_sudo() -> Option<(Stage, Tool)> {
    let stage = stage_of_root()?;
    fs::write(stage.path("as_nobody"), AS_NOBODY).unwrap();
    let probe = "unshare --mount sh as_nobody sudo -n -u daemon true";
    if !stage.can_run(probe, "sudo and a mount namespace") {
        return None;
    }
    // It also ends if the test fails and removes the directory.
    let step = "echo $$ > step; while [ -e step ] && ! [ -e go ]; do sleep 0.02; done";
    fs::write(stage.path("job"), step).unwrap();
    let mut command = stage.program("unshare");
    command
        .args("--mount sh as_nobody ./fencelock run --key k --ttl 9 --grace 1 --".split(' '))
        .args([
            "sh",
            "-c",
            "echo $$ > script; sudo -u daemon sh -c 'trap \"\" TERM; . ./job'; true",
        ])
        .stderr(File::create(stage.path("log")).unwrap());
    let tool = Tool::start(command);
    stage.read("step");
    Some((stage, tool))
}

fn wait_for_log(stage: &Stage, text: &str) {
    eventually(text, || stage.read("log").contains(text));
}

#[test]
fn a_loss_is_reported_while_a_step_under_sudo_runs_on() {
    for is_ending in [false, true] {
        let Some((stage, tool)) = start_with_sudo() else {
            return;
        };
        if is_ending {
            tool.signal(Signal::TERM);
            eventually("the script has ended", || !is_alive(stage.pid("script")));
            assert!(stage.is_held());
        }
        stage.server.cli(&["DEL", "k"]);
        wait_for_log(&stage, "lost the lock");
        wait_for_log(&stage, "may keep running without the lock");
        assert!(is_alive(stage.pid("step")));
        fs::write(stage.path("go"), "").unwrap();
        assert_eq!(tool.code(), 79);
        let log = stage.read("log");
        assert!(!log.contains("ended the command"), "{log}");
    }
}

#[test]
fn a_step_under_sudo_is_reported_after_fencelock_was_killed() {
    let Some((stage, tool)) = start_with_sudo() else {
        return;
    };
    tool.signal(Signal::KILL);
    wait_for_log(&stage, "may keep running without the lock");
}
