//! Another process gets a PID that the job has used. Each test has a PID namespace of its own.

use std::fs;

use crate::common::Stage;
use crate::tree::in_container;

/// Waits until the PID in the file `id` is free, and starts the script `heir` with that PID in a
/// new session.
const REUSE: &str = r#"
    until [ -s id ]; do sleep 0.02; done
    read id < id
    until [ "$!" = $id ]; do
        sleep 0.02
        echo $((id - 1)) > /proc/sys/kernel/ns_last_pid
        setsid sh -c "[ \$\$ = $id ] && . ./heir" &
    done"#;

/// Runs `script` with the files `job`, `heir` and `reuse`, and returns what it prints. `./su -fw`
/// starts a session as `su -c` does, but needs no root. `None` if the test is skipped.
fn output_of(script: &str, job: &str, heir: &str) -> Option<String> {
    let stage = Stage::new();
    for (name, text) in [("job", job), ("heir", heir), ("reuse", REUSE)] {
        fs::write(stage.path(name), text).unwrap();
    }
    let script = format!("ln -s \"$(command -v setsid)\" su; {{ {script}; }} > output");
    let _container = in_container(&stage, &script)?;
    Some(stage.read("output"))
}

/// `job` must end when it can read a line from descriptor 3.
fn assert_stranger_survives(job: &str, heir: &str) {
    let script = r#"
        mkfifo go; exec 3<> go
        "$FENCELOCK" run --key k -- sh job & run=$!
        . ./reuse
        until [ -s stranger ]; do sleep 0.02; done
        echo >&3; wait $run
        echo $? $(grep -c 'State:.[RSD]' /proc/$(cat stranger)/status)"#;
    if let Some(output) = output_of(script, job, heir) {
        assert_eq!(output, "0 1", "the exit code, and the living strangers");
    }
}

const JOB_WITH_SU: &str = "./su -fw sh -c 'echo $$ > id; sleep 1'; read line <&3";
const LEADER: &str = "echo $$ > stranger; exec sleep 100";

#[test]
fn a_stranger_with_the_pid_of_a_step_under_su_survives() {
    assert_stranger_survives(JOB_WITH_SU, LEADER);
}

#[test]
fn a_stranger_whose_session_has_lost_its_leader_survives() {
    assert_stranger_survives(JOB_WITH_SU, "sleep 100 & echo $! > stranger");
}

#[test]
fn a_stranger_with_the_pid_of_the_command_survives() {
    let job = "echo $$ > id; timeout 100 sh -c 'read line <&3' & sleep 0.02";
    assert_stranger_survives(job, LEADER);
}

#[test]
fn an_orphan_with_the_pid_of_the_command_does_not_change_the_exit_code() {
    let job = "echo $$ > id
        timeout 100 sh -c 'sh reuse; touch go; while [ -e /proc/$(cat id) ]; do sleep 0.02; done' &
        exit 7";
    let heir = "until [ -e go ]; do sleep 0.02; done";
    if let Some(code) = output_of("\"$FENCELOCK\" run --key k -- sh job; echo $?", job, heir) {
        assert_eq!(code, "7");
    }
}

#[test]
fn a_step_under_su_whose_parent_has_become_a_daemon_is_no_stranger() {
    // `su` stays until the job is terminated, which makes `run` search for its session.
    let job = "./su -fw sh -c 'sh heir & exec sleep 100'";
    let heir = "sleep 100 & exec setsid sh -c \"echo $! > step; exec sleep 100\"";
    let script = r#"
        "$FENCELOCK" run --key k --grace 100ms -- sh job & run=$!
        until [ -s step ]; do sleep 0.02; done
        kill $run; wait $run
        cat /proc/$(cat step)/status | grep -c 'State:.[RSD]'"#;
    if let Some(living) = output_of(script, job, heir) {
        assert_eq!(living, "0");
    }
}
