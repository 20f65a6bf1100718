//! Shell jobs have the same output and exit status as under flock(1). The section "From flock" of
//! the guide lists the differences.

use std::fs;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, Stdio};

use rustix::process::{Signal, kill_process_group};

use crate::common::{Stage, Tool, daily, eventually};
use crate::terminal::Terminal;

/// The step of each job at which the signal comes. Without a signal, the test lets it go on.
const STEP: &str = "echo > ready; while ! [ -e go ]; do sleep 0.02; done; echo step";

/// The exit status as a shell reports it, and the output of all processes.
type Outcome = (i32, String);

/// A job, and its outcome after SIGTERM under fencelock if that differs.
type Job = (&'static str, Option<(i32, &'static str)>);

const JOBS: [Job; 17] = [
    ("sh step; exit 3", None),
    ("sh step | tr a-z A-Z", None),
    ("set -o pipefail; sh step | grep other | cat", None),
    ("echo \"$(sh step)\"; (exit 4)", None),
    ("cat <(sh step)", None),
    (
        "sh step | tee >(sleep 0.3; gzip | gunzip | grep step >late) >/dev/null",
        None,
    ),
    (
        "exec > >(while read line; do sleep 0.2; echo \"log: $line\"; done); sh step",
        None,
    ),
    ("seq 4 | xargs -P 2 -I % sh step", None),
    ("sh step & wait $!", None),
    ("sh step; (sleep 0.3; echo late) &", None),
    ("sh step; setsid sh -c 'sleep 0.3; echo daemon' &", None),
    ("setsid sh step & wait", None),
    ("trap 'echo cleanup' EXIT; sh step", None),
    ("sh step; kill -KILL $$", None),
    ("timeout --foreground 100 sh step; echo done", None),
    // flock leaves this step running.
    ("timeout 100 sh step; echo done", Some((143, ""))),
    // flock dies of the signal, so the status of the trap is lost.
    (
        "trap 'echo trapped; exit 9' TERM; sh step",
        Some((9, "trapped\n")),
    ),
];

/// Jobs with a step of another user. `su` and `runuser` pass a signal on to their shell only, so
/// flock leaves the step below that shell running.
const JOBS_OF_ROOT: [Job; 4] = [
    ("su nobody -s /bin/sh -c 'sh step; exit 3'", Some((143, ""))),
    (
        "runuser nobody -s /bin/sh -c 'sh step; exit 3'; echo done",
        Some((143, "")),
    ),
    (
        "echo \"$(su nobody -s /bin/sh -c 'sh step; true' >late)\"",
        Some((143, "")),
    ),
    ("sudo -u nobody sh step; echo done", None),
];

/// The signal goes to the process group, as that of a shell's `kill %1` does.
fn outcome(stage: &Stage, mut locker: Command, job: &str, is_signalled: bool) -> Outcome {
    for file in ["ready", "go", "late"] {
        let _ = fs::remove_file(stage.path(file));
    }
    locker
        .args(["bash", "-c", job])
        .current_dir(stage.path(""))
        .process_group(0);
    locker
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let tool = Tool::start(locker);
    stage.read("ready");
    if is_signalled {
        kill_process_group(tool.pid(), Signal::TERM).unwrap();
        eventually("the locker has ended", || {
            !crate::common::is_alive(tool.pid())
        });
    }
    fs::write(stage.path("go"), "").unwrap();
    let output = tool.output();
    let status = output
        .status
        .code()
        .or(output.status.signal().map(|it| 128 + it));
    let late = fs::read_to_string(stage.path("late")).unwrap_or_default();
    (
        status.unwrap(),
        String::from_utf8(output.stdout).unwrap() + &late,
    )
}

#[test]
fn shell_jobs_end_as_under_flock() {
    assert_end_as_under_flock(&Stage::new(), &JOBS);
}

#[test]
fn steps_of_other_users_end_as_under_flock() {
    let stage = Stage::new();
    let probe = "runuser -u nobody true && sudo -n -u nobody true";
    if stage.can_run(probe, "root, runuser and sudo") {
        stage.open_to_all_users();
        assert_end_as_under_flock(&stage, &JOBS_OF_ROOT);
    }
}

fn assert_end_as_under_flock(stage: &Stage, jobs: &[Job]) {
    fs::write(stage.path("step"), STEP).unwrap();
    for ((job, difference), is_signalled) in
        jobs.iter().flat_map(|&job| [(job, false), (job, true)])
    {
        let mut flock = Command::new("flock");
        flock.arg("file");
        let mut expected = outcome(stage, flock, job, is_signalled);
        if let Some((status, output)) = difference.filter(|_| is_signalled) {
            let theirs = std::mem::replace(&mut expected, (status, output.to_owned()));
            assert_ne!(theirs, expected, "{job}");
        }
        let ours = outcome(
            stage,
            stage.tool(["run", "--key", "k", "--"]),
            job,
            is_signalled,
        );
        assert_eq!(ours, expected, "{job}, with a signal: {is_signalled}");
        assert!(!stage.is_held(), "{job}");
    }
}

/// Types `line` into an interactive bash, and answers the question of the job. `$LOCKED` runs a
/// command under each of the lockers.
fn assert_asks_as_under_flock(line: &str) {
    let run = "$FENCELOCK run --key k";
    for locker in [
        "flock file".to_owned(),
        format!("{run} --"),
        format!("{run} {} --", daily()),
    ] {
        let stage = Stage::new();
        let job = "echo > asks; read answer; echo \"answer: $answer\"";
        fs::write(stage.path("ask"), job).unwrap();
        let mut terminal = Terminal::start(&stage, "HISTFILE= TERM=xterm bash --norc -i");
        terminal.press(&format!(
            "export LOCKED=\"{locker}\"; {line}; echo > ended\n"
        ));
        stage.read("asks");
        terminal.press("yes\n");
        assert_eq!(stage.read("out"), "answer: yes", "{locker}");
        stage.read("ended");
        terminal.press("echo here > shell\n");
        assert_eq!(stage.read("shell"), "here", "{locker}");
    }
}

/// Bash ignores SIGTTIN there.
#[test]
fn a_job_asks_in_a_command_substitution() {
    assert_asks_as_under_flock("out=$($LOCKED sh ask); echo \"$out\" > out");
}

/// So does tmux. Its server ends with the job.
#[test]
fn a_job_asks_in_tmux() {
    if Stage::new().can_run("tmux -V", "tmux") {
        assert_asks_as_under_flock("tmux -S ./socket -f /dev/null new '$LOCKED sh ask > out'");
    }
}
