//! `fencelock run` in a terminal, which the program `script` provides.

use std::fs;
use std::io::Write as _;
use std::process::{Child, ChildStdin, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::{Stage, code, daily, eventually, is_alive, is_stopped};

/// A shell in a terminal of its own, and the keyboard of that terminal.
pub(crate) struct Terminal {
    script: Child,
    keyboard: ChildStdin,
}

impl Terminal {
    /// Runs `shell`, in which `$FENCELOCK` is the program.
    pub(crate) fn start(stage: &Stage, shell: &str) -> Self {
        let mut script = stage.program("script");
        script
            .args(["--quiet", "--flush", "--command", shell, "/dev/null"])
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        let mut script = script.spawn().unwrap();
        let keyboard = script.stdin.take().unwrap();
        Self { script, keyboard }
    }

    pub(crate) fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Presses Ctrl-Z, uses the shell, and brings the command back.
    fn suspend_and_continue(&mut self, stage: &Stage, command: Pid) {
        self.press("\x1a");
        eventually("the command is stopped", || is_stopped(command));
        self.press("echo here > shell\n");
        assert_eq!(stage.read("shell"), "here");
        assert!(is_stopped(command) && stage.is_held());
        self.press("fg\n");
        eventually("the command continues", || !is_stopped(command));
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[test]
fn a_command_asks_questions_and_so_does_the_script_after_it() {
    let stage = Stage::new();
    for pipe in ["", "| cat"] {
        let question = "touch asks; read answer; echo $answer > answer";
        let script = format!(
            "\"$FENCELOCK\" run --key k -- sh -c '{question}' {pipe}; \
            touch asks_again; read answer; echo $answer > answer_again"
        );
        let mut terminal = Terminal::start(&stage, &script);
        for (asks, answer) in [("asks", "answer"), ("asks_again", "answer_again")] {
            eventually(asks, || stage.path(asks).exists());
            terminal.press(&format!("{answer}\n"));
            assert_eq!(stage.read(answer), answer);
            fs::remove_file(stage.path(asks)).unwrap();
            fs::remove_file(stage.path(answer)).unwrap();
        }
    }
}

#[test]
fn ctrl_z_stops_the_command_and_ctrl_c_ends_it() {
    let stage = Stage::new();
    let mut terminal = Terminal::start(&stage, "sh -i");
    terminal.press(
        "\"$FENCELOCK\" run --key k --ttl 60s -- \
        sh -c 'echo $$ > pid; exec sleep 1000'\n",
    );
    let command = stage.pid("pid");
    terminal.suspend_and_continue(&stage, command);
    terminal.press("\x03");
    eventually("the command has ended", || !is_alive(command));
    terminal.press("echo $? > code\n");
    assert_eq!(stage.read("code"), "130");
    assert!(!stage.is_held());
}

#[test]
fn ctrl_z_also_stops_a_command_that_does_not_have_the_terminal() {
    let stage = Stage::new();
    let mut terminal = Terminal::start(&stage, "sh -i");
    let command = "\"$FENCELOCK\" run --key k --ttl 60s -- \
        sh -c 'echo $$ > pid; exec sleep 1000'";
    for line in [
        format!("{command} | cat"),
        format!("{command} < /dev/null"),
        // The command of the inner one has it.
        format!("\"$FENCELOCK\" run --key outer --ttl 60s -- {command}"),
    ] {
        terminal.press(&format!("{line}\n"));
        let command = stage.pid("pid");
        terminal.suspend_and_continue(&stage, command);
        terminal.press("\x03");
        eventually("the lock is released", || !stage.is_held());
        assert!(!is_alive(command));
        for file in ["pid", "shell"] {
            fs::remove_file(stage.path(file)).unwrap();
        }
    }
}

/// Nothing can stop and continue it then, so Ctrl-Z does nothing, as with other programs.
#[test]
fn a_command_continues_after_ctrl_z_without_a_shell() {
    let stage = Stage::new();
    let command = "\"$FENCELOCK\" run --key k -- \
        sh -c 'echo $$ > pid; read answer; echo $answer > answer'";
    let nested = format!("\"$FENCELOCK\" run --key outer -- {command}");
    for command in [command, &nested] {
        let mut terminal = Terminal::start(&stage, &format!("exec {command}"));
        stage.read("pid");
        terminal.press("\x1a");
        terminal.press("yes\n");
        assert_eq!(stage.read("answer"), "yes");
        for file in ["pid", "answer"] {
            fs::remove_file(stage.path(file)).unwrap();
        }
    }
}

#[test]
fn a_shell_keeps_the_terminal_when_a_suspended_command_has_ended() {
    let stage = Stage::new();
    let mut terminal = Terminal::start(&stage, "sh -i");
    terminal.press(
        "\"$FENCELOCK\" run --key k --ttl 60s -- \
        sh -c 'echo $$ > pid; exec sleep 1000'\n",
    );
    let command = stage.pid("pid");
    terminal.press("\x1a");
    eventually("the command is stopped", || is_stopped(command));
    terminal.press("echo here > shell\n");
    stage.read("shell");
    // As if the lock were lost.
    kill_process(command, Signal::KILL).unwrap();
    terminal.press("bg\n");
    eventually("the lock is released", || !stage.is_held());
    terminal.press("echo still here > shell\n");
    eventually("the shell answers", || stage.read("shell") == "still here");
}

#[test]
fn the_first_process_of_a_container_can_have_a_terminal() {
    for container in [
        "unshare --pid --fork setsid --ctty",
        // Without `setsid`, its process group is outside the container, and has no ID inside.
        "unshare --pid --fork",
    ] {
        let stage = Stage::new();
        let command = "\"$FENCELOCK\" run --key k -- \
            sh -c 'touch asks; read answer; echo \"answer: $answer\" > answer'";
        // Needs permissions that a container may not have.
        let script = format!("{container} true && exec {container} {command}; touch forbidden");
        let mut terminal = Terminal::start(&stage, &script);
        eventually("it asks", || {
            stage.path("asks").exists() || stage.path("forbidden").exists()
        });
        if stage.path("asks").exists() {
            terminal.press("\x1a");
            terminal.press("yes\n");
            let expected = if container.contains("setsid") {
                "answer: yes"
            } else {
                "answer:"
            };
            assert_eq!(stage.read("answer"), expected);
        }
    }
}

/// Bash looks at the signal that has ended a program, and other shells at their own.
#[test]
fn ctrl_c_also_ends_the_script_around_it() {
    let stage = Stage::new();
    let script =
        "\"$FENCELOCK\" run --key k -- sh -c 'echo $$ > pid; exec sleep 1000'\ntouch next\n";
    fs::write(stage.path("script"), script).unwrap();
    for shell in ["sh", "bash"] {
        for is_waiting in [false, true] {
            if is_waiting {
                stage.server.cli(&["SET", "k", "other-client"]);
            }
            let mut terminal = Terminal::start(&stage, &format!("{shell} script"));
            if is_waiting {
                eventually("it waits", || stage.waiters() == 1);
            } else {
                stage.read("pid");
            }
            terminal.press("\x03");
            eventually("the script has ended", || {
                terminal.script.try_wait().unwrap().is_some()
            });
            assert!(!stage.path("next").exists(), "{shell}");
            stage.server.cli(&["DEL", "k"]);
            let _ = fs::remove_file(stage.path("pid"));
        }
    }
}

#[test]
fn ctrl_c_ends_a_loop_that_reads_a_file() {
    for job in [
        "echo > ready; exec sleep 1000",
        "trap \"exit 1\" INT; echo > ready; while :; do sleep 0.02; done",
        "(sleep 1; echo > ready; sleep 1000) &",
    ] {
        let stage = Stage::new();
        let step = format!("\"$FENCELOCK\" run --key k -- sh -c '{job}'");
        let script =
            format!("echo a > hosts; while read host; do {step}; touch next; done < hosts");
        fs::write(stage.path("script"), script).unwrap();
        let mut terminal = Terminal::start(&stage, "exec bash script");
        stage.read("ready");
        terminal.press("\x03");
        eventually("the script has ended", || {
            terminal.script.try_wait().unwrap().is_some()
        });
        assert!(!stage.path("next").exists(), "{job}");
    }
}

#[test]
fn a_job_that_catches_ctrl_c_uses_up_no_period() {
    let (stage, daily) = (Stage::new(), daily());
    let job = "trap \"exit 0\" INT; echo > started; while :; do sleep 0.02; done";
    let shell = format!("exec \"$FENCELOCK\" run --key k {daily} -- sh -c '{job}'");
    let mut terminal = Terminal::start(&stage, &shell);
    stage.read("started");
    terminal.press("\x03");
    assert_eq!(code(stage.run(&daily, "exit 5")), 5);
}

#[test]
fn a_standby_ends_with_its_terminal() {
    crate::common::let_children_get_sighup();
    let stage = Stage::new();
    stage.server.cli(&["SET", "k", "other-client"]);
    let terminal = Terminal::start(
        &stage,
        "echo $$ > pid; exec \"$FENCELOCK\" lead --key k -- true",
    );
    eventually("it waits", || stage.waiters() == 1);
    drop(terminal);
    eventually("it has ended", || !is_alive(stage.pid("pid")));
}

#[test]
fn a_person_is_told_of_the_wait_for_a_dead_server() {
    let mut stage = Stage::new();
    stage.server.stop();
    let shell = "script -q -c '\"$FENCELOCK\" run --key k --wait 1 -- true' screen; echo > ended";
    let _terminal = Terminal::start(&stage, shell);
    stage.read("ended");
    assert!(stage.read("screen").contains("waiting for the store: "));
}

#[test]
fn a_person_is_told_of_a_long_wait_and_cron_is_not() {
    let stage = Stage::new();
    stage.server.cli(&["SET", "k", "other"]);
    let run = "\"$FENCELOCK\" run --key k --wait 5m -- true";
    let _cron = Terminal::start(&stage, &format!("{run} 2> mail; echo $? > code"));
    eventually("it waits", || stage.waiters() == 1);
    let shell = format!("script -qf -c '{run}' screen; echo > ended");
    let _person = Terminal::start(&stage, &shell);
    let reason = "waiting for the lock, which is held";
    eventually(reason, || stage.read("screen").contains(reason));
    stage.server.cli(&["DEL", "k"]);
    assert_eq!(stage.read("code"), "0");
    assert_eq!(fs::read_to_string(stage.path("mail")).unwrap(), "");
    stage.read("ended");
}

#[test]
fn a_nested_run_tells_of_the_wait_for_a_dead_server_too() {
    let mut stage = Stage::new();
    stage.server.stop();
    let run =
        "echo $$ > pid; FENCELOCK_TOKENS=1@1 exec \"$FENCELOCK\" run --key k --wait 5m -- true";
    let _person = Terminal::start(&stage, &format!("script -qf -c '{run}' screen"));
    let reason = "waiting for the store: ";
    eventually(reason, || stage.read("screen").contains(reason));
    kill_process(stage.pid("pid"), Signal::KILL).unwrap();
}

#[test]
fn a_nested_run_tells_of_a_dead_server_only_once() {
    let mut stage = Stage::new();
    stage.server.stop();
    let run = "FENCELOCK_TOKENS=1@1 \"$FENCELOCK\" run --key k --wait 1 -- true";
    let _person = Terminal::start(
        &stage,
        &format!("script -q -c '{run}' screen; echo > ended"),
    );
    stage.read("ended");
    let screen = stage.read("screen");
    assert_eq!(
        screen.matches("waiting for the store").count(),
        1,
        "{screen}"
    );
}

#[test]
fn a_nested_run_tells_of_a_new_reason_to_wait_for_the_store() {
    let stage = Stage::new();
    stage
        .server
        .cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    stage.server.pause();
    let run =
        "echo $$ > pid; FENCELOCK_TOKENS=1@1 exec \"$FENCELOCK\" run --key k --wait 5m -- true";
    let _person = Terminal::start(&stage, &format!("script -qf -c '{run}' screen"));
    let is_told = |reason| {
        let is_notice =
            |line: &str| line.contains("waiting for the store") && line.contains(reason);
        stage.read("screen").lines().any(is_notice)
    };
    eventually("it tells of the silent server", || is_told(""));
    stage.server.resume();
    eventually("it tells of the rejection", || is_told("NOREPLICAS"));
    kill_process(stage.pid("pid"), Signal::KILL).unwrap();
}

#[test]
fn a_notice_follows_standard_error_that_was_opened_as_dev_tty() {
    let mut stage = Stage::new();
    stage.server.stop();
    let run = "FENCELOCK_TOKENS=1@1 \"$FENCELOCK\" run --key k --wait 1 -- true 2>&9";
    let job = format!("script -q -c '{run}' inner 9> /dev/tty > /dev/null");
    fs::write(stage.path("job"), job).unwrap();
    let _person = Terminal::start(&stage, "script -q -c 'sh job' outer; echo > ended");
    stage.read("ended");
    let (outer, inner) = (stage.read("outer"), stage.read("inner"));
    assert!(outer.contains("waiting for the store"), "{outer}");
    assert!(!inner.contains("waiting for the store"), "{inner}");
}

const CTRL_S: &str = "\x13";

/// Waits for the lock, and writes the exit code of the command that follows to `code`.
fn waiter(command: &str) -> String {
    format!("\"$FENCELOCK\" run --key k --wait 5m -- {command}; echo $? > code")
}

/// Types a line with a [`waiter`] into a shell, and frees the lock after its notice is due.
fn assert_a_long_wait_ends(line: &str, keys: &str) {
    let stage = Stage::new();
    stage.server.cli(&["SET", "k", "other"]);
    let mut terminal = Terminal::start(&stage, "sh -i");
    terminal.press(&format!("{line}\n"));
    eventually("it waits", || stage.waiters() == 1);
    terminal.press(keys);
    stage.server.cli(&["PEXPIRE", "k", "3000"]);
    assert_eq!(stage.read("code"), "0");
}

#[test]
fn the_notice_of_a_wait_does_not_stop_a_background_job() {
    assert_a_long_wait_ends(&format!("stty tostop; ({}) &", waiter("true")), "");
}

const UNSHARE: &str = "unshare --map-root-user --pid --fork --mount-proc";

/// Whether [`UNSHARE`] works. If not, the test is skipped.
fn can_unshare() -> bool {
    let probe = Command::new("sh")
        .args(["-c", &format!("{UNSHARE} true")])
        .output();
    let is_allowed = probe.unwrap().status.success();
    if !is_allowed {
        lock_testkit::skip("the system allows no such namespace");
    }
    is_allowed
}

#[test]
fn the_notice_of_a_wait_does_not_stop_a_background_job_in_a_pid_namespace() {
    if !can_unshare() {
        return;
    }
    let line = format!("stty tostop; {UNSHARE} sh -c '{}' &", waiter("true"));
    assert_a_long_wait_ends(&line, "");
}

/// Without `/proc` and `/dev/ptmx`, no path shows that a terminal is a master side.
#[test]
fn a_notice_for_a_nameless_master_side_appears_on_no_other_terminal() {
    if !can_unshare() {
        return;
    }
    let mut stage = Stage::new();
    stage.server.stop();
    let job = "exec 3<> /dev/ptmx
        mount -t tmpfs none /proc && mount --bind /dev/null /dev/ptmx &&
        FENCELOCK_TOKENS=1@1 \"$FENCELOCK\" run --key k --wait 1 -- true 2>&3
        echo $? > code";
    fs::write(stage.path("job"), job).unwrap();
    let shell = format!("script -q -c '{UNSHARE} sh job' screen; echo > ended");
    let _person = Terminal::start(&stage, &shell);
    stage.read("ended");
    assert_eq!(stage.read("code"), "69");
    let screen = stage.read("screen");
    assert!(!screen.contains("waiting"), "{screen}");
}

#[test]
fn the_notice_of_a_wait_blocks_neither_the_command_nor_the_exit_on_a_paused_terminal() {
    assert_a_long_wait_ends(&waiter("stty -echo"), CTRL_S);
}
