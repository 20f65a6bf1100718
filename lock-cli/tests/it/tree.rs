//! All processes of a job end before its lock does, and no others.

use std::process::Command;

use rustix::process::{Signal, kill_process};

use crate::common::{Stage, Tool, eventually, is_alive};

/// A step in a process group of its own that only SIGKILL ends.
const STEP: &str = "timeout 100 sh -c 'trap \"\" TERM; echo $$ > step; exec sleep 100'";

/// Runs a script with `step` and a daemon, calls `end`, and waits until `is_over`.
fn assert_ends(
    options: &str,
    step: &str,
    end: impl Fn(&Stage, &Tool),
    is_over: impl Fn(&Stage, &Tool) -> bool,
) {
    let stage = Stage::new();
    let script = format!("setsid sh -c 'echo $$ > daemon; exec sleep 100' & {step}; echo done");
    let tool = Tool::start(stage.run(&format!("--grace 1s {options}"), &script));
    let (step, daemon) = (stage.pid("step"), stage.pid("daemon"));
    let neighbour = Tool::start(stage.tool(["watch", "--key", "other"]));
    end(&stage, &tool);
    eventually("the job is over", || is_over(&stage, &tool));
    let alive = [step, daemon, neighbour.pid()].map(is_alive);
    for (process, _) in [step, daemon]
        .into_iter()
        .zip(alive)
        .filter(|(_, is_alive)| *is_alive)
    {
        kill_process(process, Signal::KILL).unwrap();
    }
    assert_eq!(alive, [false, true, true], "{script}");
}

#[test]
fn a_step_in_another_group_ends_before_the_release_after_a_signal() {
    for (signal, step) in [
        (Signal::TERM, STEP.to_owned()),
        (Signal::TERM, format!("env -i {STEP}")),
        (
            Signal::TERM,
            format!("\"$FENCELOCK\" run --key inner -- {STEP}"),
        ),
        (Signal::KILL, STEP.to_owned()),
        (
            Signal::KILL,
            format!("env -i {}", STEP.replace("echo", "sleep 5; echo")),
        ),
        (Signal::KILL, format!("({STEP} &); sleep 100")),
    ] {
        assert_ends(
            "",
            &step,
            |_, tool| tool.signal(signal),
            |stage, _| !stage.is_held(),
        );
    }
}

#[test]
fn a_step_in_another_group_ends_with_a_lock_that_is_lost() {
    let has_exited = |_: &Stage, tool: &Tool| !is_alive(tool.pid());
    assert_ends(
        "",
        STEP,
        |stage, _| drop(stage.server.cli(&["DEL", "k"])),
        has_exited,
    );
    assert_ends("--hold-at-most 8s", STEP, |_, _| {}, has_exited);
}

/// Starts `script` in new namespaces. `None` if the test is skipped.
pub(crate) fn in_container(stage: &Stage, script: &str) -> Option<Tool> {
    let container = |script: &str| {
        let mut unshare = Command::new("unshare");
        unshare
            .args("--map-root-user --pid --kill-child --mount-proc sh -c".split(' '))
            .arg(script);
        unshare.envs(
            stage
                .tool([])
                .get_envs()
                .map(|(name, value)| (name, value.unwrap())),
        );
        unshare.current_dir(stage.path(""));
        unshare
    };
    if !container("true")
        .output()
        .is_ok_and(|it| it.status.success())
    {
        lock_testkit::skip("this user cannot create namespaces");
        return None;
    }
    Some(Tool::start(container(script)))
}

#[test]
fn a_job_ends_in_a_container_without_an_init_even_without_proc() {
    for set_up in ["true", "mount -t tmpfs none /proc"] {
        let stage = Stage::new();
        let job = "\"$FENCELOCK\" run --key k -- sh -c '(sleep 0.2; echo hi > log) &'";
        let script = format!("{set_up}; ({job}; echo $? > code) & exec sleep 100");
        if let Some(_container) = in_container(&stage, &script) {
            assert_eq!([stage.read("code"), stage.read("log")], ["0", "hi"]);
            assert!(!stage.is_held());
        }
    }
}

#[test]
fn utc_needs_no_time_zone_files() {
    let stage = Stage::new();
    let job = "\"$FENCELOCK\" run --key k --once-per day";
    let script = format!(
        "mount -t tmpfs none /usr/share/zoneinfo; TZ=UTC {job} -- false; first=$?; \
         {job} --time-zone Etc/UTC -- true; echo $first $? > codes"
    );
    if let Some(_container) = in_container(&stage, &script) {
        assert_eq!(stage.read("codes"), "1 0");
    }
}

#[test]
fn a_signal_that_cuts_the_last_output_off_gives_a_warning() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 5m --grace 1m", "(sleep 3; echo > late; sleep 100) &"));
    stage.read("late");
    tool.signal(Signal::TERM);
    let output = tool.output();
    assert_eq!(output.status.code(), Some(143));
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("may be incomplete"), "{said}");
}
