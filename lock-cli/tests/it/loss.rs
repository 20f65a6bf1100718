//! `fencelock run` when the lock is lost, or when the tool, its enforcer, the command or the store
//! is killed.

use std::fs;
use std::io::{IoSlice, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::Stdio;

use crate::common::{SECOND, Stage, Tool, code, eventually, is_alive, is_stopped, now};
use lock_testkit::proxy::{Match, Proxy};
use lock_testkit::stall;
use rustix::cmsg_space;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, Signal, kill_process};

/// A command that only SIGKILL ends, with a child like that. It writes the last time at which it
/// was alive to `beat`.
const STUBBORN: &str = "trap '' TERM INT; echo $$ > pid; sleep 1000 & echo $! > child; \
    while :; do date +%s%3N > beat.new; mv beat.new beat; sleep 0.02 || :; done";

/// A command that exits at SIGTERM, after writing the file `asked`.
const POLITE: &str =
    "trap 'echo asked > asked; exit 0' TERM; echo $$ > pid; while :; do sleep 0.02; done";

const TTL: u128 = 9_000;

/// Waits until the command and its child have ended. Returns whether the command ended before
/// `deadline`, in milliseconds since 1970.
fn ended_before(stage: &Stage, deadline: u128) -> bool {
    for name in ["pid", "child"] {
        let pid = stage.pid(name);
        eventually(&format!("{name} is gone"), || !is_alive(pid));
    }
    let last: u128 = stage.read("beat").parse().unwrap();
    last < deadline
}

/// Asserts that the command ends before the deadline after a failure, which `fail` causes. `fail`
/// returns whether the command ended in time.
fn assert_ends_in_time(fail: impl FnOnce(&Stage, Tool) -> bool) {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 9s", STUBBORN));
    stage.read("beat");
    assert!(fail(&stage, tool), "alive after the deadline");
}

#[test]
fn a_store_that_hangs_ends_the_command_before_the_deadline() {
    assert_ends_in_time(|stage, tool| {
        stage.server.pause();
        // No renewal is confirmed after this.
        let deadline = now() + TTL;
        assert_eq!(tool.code(), 79);
        let is_in_time = ended_before(stage, deadline);
        stage.server.resume();
        is_in_time
    });
}

#[test]
fn a_renewal_after_sigterm_does_not_save_the_command() {
    let stage = Stage::new();
    let script = "trap 'echo asked > asked' TERM; echo $$ > pid; while :; do sleep 0.02; done";
    let tool = Tool::start(stage.run("--ttl 15s", script));
    stage.read("pid");
    stage.server.pause();
    stage.read("asked");
    stage.server.resume();
    // Without a renewal, the entry has little more than the 5 s of the grace left.
    let time_left = || stage.server.cli(&["PTTL", "k"]).integer();
    eventually("the lock is renewed", || time_left() > 10_000);
    assert_eq!(tool.code(), 79);
}

/// The connections are lost as if a firewall had forgotten them.
#[test]
fn one_lost_connection_does_not_end_the_command() {
    let stage = Stage::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let proxy = runtime.block_on(Proxy::start(stage.server.port()));
    let renewals = proxy.on(Match::renew()).count();
    let script = "while ! [ -e go ]; do sleep 0.02; done; exit 5";
    let mut command = stage.run("--ttl 15s", script);
    command.env("LOCK_URL", proxy.url());
    let tool = Tool::start(command);
    // They have a connection of their own.
    eventually("a renewal", || renewals.count() > 0);
    proxy.blackhole();
    std::thread::sleep(16 * SECOND);
    fs::write(stage.path("go"), "").unwrap();
    let output = tool.output();
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    // The release has met another lost connection, and was repeated.
    assert!(!stage.is_held());
    assert!(output.stderr.is_empty(), "{output:?}");
}

#[test]
fn a_store_that_is_killed_ends_the_command_and_soon_the_tool() {
    let mut stage = Stage::new();
    // Long enough for a busy machine to run the command between SIGTERM and SIGKILL.
    let tool = Tool::start(stage.run("--ttl 15s", POLITE));
    stage.read("pid");
    stage.server.stop();
    assert_eq!(stage.read("asked"), "asked");
    let ended = now();
    let output = tool.output();
    let took = now() - ended;
    assert_eq!(output.status.code(), Some(79), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    let (_, last_error) = said.split_once("the store's last error: ").unwrap();
    let server = format!("127.0.0.1:{}", stage.server.port());
    assert!(last_error.contains(&server), "{said}");
    assert!(took < 4000, "it waited {took} ms for a store that is gone");
}

/// SIGKILL follows SIGTERM after a second, so a stalled machine can keep the trap from running.
#[test]
fn a_lock_that_another_client_took_ends_the_command_at_the_next_renewal() {
    let stage = Stage::new();
    let script = "trap 'echo asked; exit 0' TERM; echo $$ > pid; while :; do sleep 0.02; done";
    let tool = Tool::start(stage.run("--ttl 20s", script));
    let command = stage.pid("pid");
    stage.server.cli(&["SET", "k", "other-client"]);
    let until_the_end = || {
        // The loss comes while the tool forwards a signal, and not while it waits for the loss.
        eventually("the command ends", || {
            (0..2000).for_each(|_| tool.signal(Signal::WINCH));
            !is_alive(command)
        });
        tool.output()
    };
    let ping = || drop(stage.server.cli(&["PING"]));
    let (output, stall) = stall::measure_blocking(until_the_end, ping);
    assert_eq!(output.status.code(), Some(79), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(
        said.contains("lost the lock") && !said.contains("last error"),
        "{said}"
    );
    let reason = "lost the lock: the store's entry belongs to another owner;";
    assert!(said.contains(reason), "{said}");
    assert_eq!(stage.server.cli(&["GET", "k"]).text(), "other-client");
    if output.stdout != b"asked\n" {
        stall::fail_unless_stalled(stall, SECOND / 5, "the command got no SIGTERM");
    }
}

#[test]
fn hold_at_most_ends_the_command() {
    let stage = Stage::new();
    let options = "--ttl 10s --grace 5s --hold-at-most 11s";
    let output = Tool::start(stage.run(options, POLITE)).output();
    assert_eq!(output.status.code(), Some(79));
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("--hold-at-most"), "{said}");
    assert_eq!(stage.read("asked"), "asked");
    // The release may be on its way. Without one, the lock would last for five more seconds.
    let ended = now();
    eventually("the lock is released", || !stage.is_held());
    assert!(now() - ended < 4000, "the lock was left to expire");
}

#[test]
fn the_command_of_a_killed_tool_ends_before_the_deadline() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 9s", STUBBORN));
    stage.read("beat");
    tool.signal(Signal::KILL);
    assert!(
        ended_before(&stage, now() + TTL),
        "alive after the deadline"
    );
    drop(tool);
    eventually("the lock expires", || !stage.is_held());
}

#[test]
fn the_command_of_a_stopped_tool_ends_before_the_deadline() {
    assert_ends_in_time(|stage, tool| {
        tool.signal(Signal::STOP);
        let is_in_time = ended_before(stage, now() + TTL);
        eventually("the lock has ended", || !stage.is_held());
        tool.signal(Signal::CONT);
        assert_eq!(tool.code(), 79);
        is_in_time
    });
}

#[test]
fn the_lock_of_a_killed_command_is_released() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 9s", STUBBORN));
    stage.read("beat");
    kill_process(stage.pid("pid"), Signal::KILL).unwrap();
    assert_eq!(tool.code(), 128 + 9);
    assert!(!is_alive(stage.pid("child")));
    assert!(!stage.is_held());
}

/// Whether a process has become an enforcer. It begins as a copy of the tool, which waits for it.
fn is_enforcer(process: Pid) -> bool {
    let command = fs::read(format!("/proc/{}/cmdline", process.as_raw_nonzero()));
    command.is_ok_and(|command| {
        command
            .split(|byte| *byte == 0)
            .any(|word| word == b"enforce")
    })
}

/// Waits until the tool sends a message to its enforcer, which continues a stopped one.
fn wait_for_message(enforcer: Pid) {
    eventually("the enforcer is stopped", || {
        kill_process(enforcer, Signal::STOP).unwrap();
        is_stopped(enforcer)
    });
    eventually("the enforcer is continued", || !is_stopped(enforcer));
}

#[test]
fn a_killed_enforcer_is_replaced() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 9s", STUBBORN));
    stage.read("beat");
    let enforcer = |tool: &Tool| tool.enforcer(stage.pid("pid"));
    let first = enforcer(&tool).unwrap();
    kill_process(first, Signal::KILL).unwrap();
    eventually("there is another", || {
        enforcer(&tool).is_some_and(|pid| pid != first && is_enforcer(pid))
    });
    // The first message names the group. It is complete before the tool sends the next one.
    let second = enforcer(&tool).unwrap();
    wait_for_message(second);
    wait_for_message(second);
    tool.signal(Signal::KILL);
    assert!(
        ended_before(&stage, now() + TTL),
        "alive after the deadline"
    );
}

#[test]
#[cfg(target_os = "linux")]
fn the_command_is_killed_if_its_enforcer_cannot_be_replaced() {
    use rustix::process::{Resource, Rlimit, prlimit};
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 30s", STUBBORN));
    stage.read("beat");
    // From now on it cannot open files, so it cannot start processes.
    let (current, maximum) = (Some(1), Some(1));
    prlimit(
        Some(tool.pid()),
        Resource::Nofile,
        Rlimit { current, maximum },
    )
    .unwrap();
    kill_process(tool.enforcer(stage.pid("pid")).unwrap(), Signal::KILL).unwrap();
    assert_eq!(tool.code(), 71);
    for name in ["pid", "child"] {
        assert!(!is_alive(stage.pid(name)), "{name}");
    }
    assert!(!stage.is_held());
}

#[test]
fn an_enforcer_that_is_killed_while_it_ends_the_group_is_replaced() {
    let stage = Stage::new();
    let script = "sh -c 'trap : TERM; echo $$ > child; while :; do sleep 0.02; done' & \
        echo $$ > pid; while [ ! -e go ]; do sleep 0.02; done; exit 3";
    let tool = Tool::start(stage.run("--ttl 9s", script));
    let (command, child) = (stage.pid("pid"), stage.pid("child"));
    let enforcer = tool.enforcer(command).unwrap();
    fs::write(stage.path("go"), "").unwrap();
    eventually("the command has ended", || !is_alive(command));
    // The child ignores SIGTERM, so the enforcer is busy for the grace of 3 s.
    let _ = kill_process(enforcer, Signal::KILL);
    eventually("the lock is released", || !stage.is_held());
    assert!(!is_alive(child), "it runs without the lock");
    assert_eq!(tool.code(), 3);
}

#[test]
fn a_stopped_enforcer_is_continued_when_it_is_needed() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 9s --grace 1s", STUBBORN));
    stage.read("beat");
    kill_process(tool.enforcer(stage.pid("pid")).unwrap(), Signal::STOP).unwrap();
    stage.server.cli(&["SET", "k", "other-client"]);
    assert_eq!(tool.code(), 79);
    for name in ["pid", "child"] {
        assert!(!is_alive(stage.pid(name)), "{name}");
    }
}

#[test]
fn an_enforcer_does_not_wait_for_zombies_for_ever() {
    let stage = Stage::new();
    let mut command = std::process::Command::new("sleep");
    let mut command = command.arg("1000").process_group(0).spawn().unwrap();
    let mut enforcer = stage.tool(["enforce", "--grace", "100", "--margin", "50"]);
    let mut enforcer = enforcer.stdin(Stdio::piped()).spawn().unwrap();
    let mut lines = enforcer.stdin.take().unwrap();
    writeln!(lines, "group {}", command.id()).unwrap();
    drop(lines);
    // The command is a zombie by then, because only this process can reap it.
    enforcer.wait().unwrap();
    assert_eq!(command.wait().unwrap().signal(), Some(15));
}

#[test]
fn the_exit_code_is_right_although_standard_error_is_closed() {
    let stage = Stage::new();
    for (script, options, wanted) in [
        ("true", "--try --label \u{7f}", 64),
        (POLITE, "--ttl 9s", 79),
    ] {
        let mut tool = stage.run(options, script).spawn().unwrap();
        drop(tool.stderr.take());
        if wanted == 79 {
            stage.read("pid");
            stage.server.cli(&["DEL", "k"]);
        }
        assert_eq!(tool.wait().unwrap().code(), Some(wanted));
    }
}

/// Runs the starter with the command `cat` and the input "input". `latest` is the latest start in
/// the start message. Without it, the socket is closed instead. Returns exit code and output.
fn run_starter(stage: &Stage, latest: Option<u64>) -> (Option<i32>, String) {
    let (ours, theirs) = UnixStream::pair().unwrap();
    let mut starter = stage.tool(["start", "--", "cat"]);
    starter.stdin(OwnedFd::from(theirs));
    let tool = Tool::start(starter);
    if let Some(latest) = latest {
        fs::write(stage.path("input"), "input").unwrap();
        let input = fs::File::open(stage.path("input")).unwrap();
        let inputs = [input.as_fd()];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&inputs));
        let message = latest.to_ne_bytes();
        let message = [IoSlice::new(&message)];
        sendmsg(&ours, &message, &mut ancillary, SendFlags::empty()).unwrap();
    }
    drop(ours);
    let output = tool.output();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn a_command_does_not_start_without_fencelock_or_after_its_lock_has_ended() {
    let stage = Stage::new();
    assert_eq!(run_starter(&stage, None), (Some(71), String::new()));
    // The tool was stopped for long after it took the lock.
    assert_eq!(run_starter(&stage, Some(0)), (Some(79), String::new()));
    assert_eq!(
        run_starter(&stage, Some(u64::MAX)),
        (Some(0), "input".into())
    );
    // The hidden subcommand does not work when a person runs it.
    let by_hand = stage.tool(["start", "--", "touch", "ran"]);
    assert_eq!(code(by_hand), 71);
    assert!(!stage.path("ran").exists());
}

/// The command lines that contain `mark`, of all processes.
#[cfg(target_os = "linux")]
fn processes(mark: &str) -> Vec<String> {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let commands = processes.filter_map(|process| fs::read(process.path().join("cmdline")).ok());
    let commands = commands.map(|command| String::from_utf8_lossy(&command).replace('\0', " "));
    commands.filter(|command| command.contains(mark)).collect()
}

#[test]
#[cfg(target_os = "linux")]
fn a_tool_that_is_killed_at_any_moment_of_its_start_leaves_no_command_behind() {
    let stage = Stage::new();
    let mark = format!("100{}", stage.server.port());
    for step in 0..100 {
        let tool =
            Tool::start(stage.tool(["run", "--key", "k", "--wait", "60s", "--", "sleep", &mark]));
        std::thread::sleep(SECOND / 2000 * (step % 50));
        tool.signal(Signal::KILL);
        drop(tool);
        stage.server.cli(&["DEL", "k"]);
    }
    eventually("nothing is left", || processes(&mark).is_empty());
}

#[test]
#[cfg(target_os = "linux")]
fn a_command_gets_sigterm_if_tool_and_enforcer_are_killed_at_the_same_time() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 9s", POLITE));
    let enforcer = tool.enforcer(stage.pid("pid")).unwrap();
    // A stopped enforcer does nothing between the two kills.
    kill_process(enforcer, Signal::STOP).unwrap();
    tool.signal(Signal::KILL);
    // The tool continues it with each message, so it may have ended by now.
    let _ = kill_process(enforcer, Signal::KILL);
    assert_eq!(stage.read("asked"), "asked");
}

/// Not a test by itself, but a helper process of the next test. It becomes the tool, and orphans of
/// the command become its children, as with the first process of a container.
#[test]
#[cfg(target_os = "linux")]
fn first_process() {
    if let Ok(arguments) = std::env::var("FENCELOCK_TEST_FIRST") {
        rustix::process::set_child_subreaper(rustix::process::Pid::from_raw(1)).unwrap();
        let orphan = std::process::Command::new("sh")
            .args(["-c", "sleep 0.2 & echo $! > early"])
            .status();
        assert!(orphan.unwrap().success());
        let mut tool = std::process::Command::new(env!("CARGO_BIN_EXE_fencelock"));
        panic!("{}", tool.args(arguments.split('|')).exec());
    }
    lock_testkit::not_applicable("it is only the child process of another test");
}

#[test]
#[cfg(target_os = "linux")]
fn a_tool_that_is_the_first_process_of_a_container_reaps_its_command() {
    let stage = Stage::new();
    let script = "(setsid sh -c \"echo \\$\\$ > late\" &); while ! [ -e go ]; do sleep 0.02; done; \
        (trap '' TERM; echo $$ > sub; sleep 1000; sleep 1000) & sleep 1000 & exit 3";
    stage.server.cli(&["SET", "k", "other-client"]);
    let tool = stage.tool([]);
    let arguments = format!("run|--key|k|--grace|2s|--|sh|-c|{script}");
    let mut first = std::process::Command::new(std::env::current_exe().unwrap());
    first
        .args(["--exact", "loss::first_process", "--nocapture"])
        .env("FENCELOCK_TEST_FIRST", arguments);
    let environment = tool
        .get_envs()
        .map(|(name, value)| (name.to_owned(), value.unwrap().to_owned()));
    first
        .envs(environment.collect::<Vec<_>>())
        .current_dir(tool.get_current_dir().unwrap());
    let tool = Tool::start(first);
    for (file, when) in [
        ("early", "while it waits"),
        ("late", "while the command runs"),
    ] {
        let orphan = PathBuf::from(format!("/proc/{}", stage.read(file)));
        eventually(when, || !orphan.exists());
        if file == "early" {
            stage.server.cli(&["DEL", "k"]);
        }
    }
    fs::write(stage.path("go"), "").unwrap();
    assert_eq!(tool.code(), 3);
    assert!(!stage.is_held());
}
