//! `fencelock run` without a loss: exit codes, environment, signals.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;

use crate::common::{
    SECOND, Stage, Tool, assert_refused_inside, code, eventually, is_alive, now, output,
};
use lock_testkit::proxy::{Action, Match, Proxy};
use rustix::process::{Signal, getpgid, getppid, kill_process, kill_process_group, setpgid};

#[test]
fn the_commands_exit_code_is_passed_on_and_the_lock_is_released() {
    let stage = Stage::new();
    for wanted in [0, 1, 42, 255] {
        assert_eq!(code(stage.run("--try", &format!("exit {wanted}"))), wanted);
        assert!(!stage.is_held());
    }
}

#[test]
fn a_command_that_a_signal_ended_has_the_exit_code_of_shells() {
    let stage = Stage::new();
    assert_eq!(code(stage.run("--try", "kill -TERM $$")), 128 + 15);
    assert_eq!(code(stage.run("--try", "kill -KILL $$")), 128 + 9);
    assert!(!stage.is_held());
}

#[test]
fn the_commands_environment_has_key_token_and_deadline() {
    let stage = Stage::new();
    let script = "echo $FENCELOCK_KEY $FENCELOCK_TOKEN $FENCELOCK_DEADLINE > seen";
    let mut tokens = Vec::new();
    for _ in 0..2 {
        let before = now();
        let key = [
            "run", "--key", "nightly", "--prefix", "jobs:", "--ttl", "20s",
        ];
        assert_eq!(
            code(stage.tool(key.into_iter().chain(["--", "sh", "-c", script]))),
            0
        );
        let seen = stage.read("seen");
        let seen: Vec<_> = seen.split(' ').collect();
        assert_eq!(seen[0], "jobs:nightly");
        tokens.push(seen[1].parse::<u64>().unwrap());
        let deadline: u128 = seen[2].parse().unwrap();
        assert!(
            deadline > before && deadline <= now() + 20_000,
            "{deadline} at {before}"
        );
    }
    assert!(tokens[0] < tokens[1], "{tokens:?}");
}

#[test]
fn a_busy_lock_has_its_own_exit_code_and_runs_nothing() {
    let stage = Stage::new();
    stage.server.cli(&["SET", "k", "other-client"]);
    for (options, wanted) in [
        ("--try", 75),
        ("--wait 100ms", 75),
        ("--try --busy-code 3", 3),
    ] {
        let output = output(stage.run(options, "touch ran"));
        assert_eq!(output.status.code(), Some(wanted), "{output:?}");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            said.starts_with("fencelock: ") && !said.contains("other-client"),
            "{said}"
        );
    }
    assert!(!stage.path("ran").exists());
}

#[test]
fn a_waiter_gets_the_lock_when_it_is_free() {
    let stage = Stage::new();
    stage
        .server
        .cli(&["SET", "k", "other-client", "PX", "600000"]);
    let script = "echo ran > ran; while ! [ -e go ]; do sleep 0.02; done; exit 5";
    let waiting = Tool::start(stage.run("--wait 60s", script));
    let has_run = || stage.path("ran").exists();
    eventually("it waits", || stage.waiters() == 1 || has_run());
    std::thread::sleep(SECOND / 2);
    assert!(!has_run(), "the command ran while the lock was busy");
    stage.server.cli(&["DEL", "k"]);
    stage.read("ran");
    assert!(stage.is_held(), "the command runs without the lock");
    fs::write(stage.path("go"), "").unwrap();
    assert_eq!(waiting.code(), 5);
}

#[test]
fn commands_under_one_key_run_one_after_the_other() {
    let stage = Stage::new();
    let script = "mkdir only && sleep 0.05 && rmdir only && echo done >> log";
    let tools: Vec<_> = (0..8)
        .map(|_| Tool::start(stage.run("--wait 60s", script)))
        .collect();
    for tool in tools {
        assert_eq!(tool.code(), 0);
    }
    assert_eq!(stage.read("log").lines().count(), 8);
}

#[test]
fn a_command_that_runs_longer_than_the_ttl_keeps_the_lock() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("--ttl 9s", "echo $$ > pid; sleep 10; exit 6"));
    let pid = stage.pid("pid");
    while is_alive(pid) {
        let left = stage.server.cli(&["PTTL", "k"]).integer();
        assert!(
            left > 0 || !is_alive(pid),
            "the lock was not renewed: {left}"
        );
        std::thread::sleep(SECOND / 20);
    }
    assert_eq!(tool.code(), 6);
    assert!(!stage.is_held());
}

#[test]
fn a_busy_lock_that_is_no_error_prints_nothing() {
    let stage = Stage::new();
    stage.server.cli(&["SET", "k", "other-client"]);
    for options in ["--try", "--wait 100ms"] {
        let options = format!("{options} --busy-code 0");
        let output = output(stage.run(&options, "echo ran"));
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert!(
            output.stdout.is_empty() && output.stderr.is_empty(),
            "{output:?}"
        );
    }
}

#[test]
fn a_command_that_would_wait_for_itself_is_told_so_at_once() {
    let stage = Stage::new();
    // With this code of a busy lock, the outer command would succeed although nothing ran.
    let again = "\"$FENCELOCK\" run --key k --wait 1h --busy-code 0 -- touch ran";
    let deeper = format!("\"$FENCELOCK\" run --key other -- {again}");
    for script in [again, &deeper] {
        assert_refused_inside(&stage, Tool::start(stage.run("", script)), "k");
    }
    // The same key at another server is another lock.
    let other = lock_testkit::server::RedisServer::start();
    let mut elsewhere = stage.run("", &format!("LOCK_URL=$OTHER {again}"));
    elsewhere.env("OTHER", other.url());
    assert_eq!(code(elsewhere), 0);
    assert!(stage.path("ran").exists());
}

#[test]
fn a_command_does_not_wait_for_itself_although_the_first_answer_is_lost() {
    let stage = Stage::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let proxy = runtime.block_on(Proxy::start(stage.server.port()));
    let lost = Action::cut_after_forwarding();
    let questions = proxy.on(Match::inspect()).action(lost);
    let again = "LOCK_URL=$PROXY \"$FENCELOCK\" run --key k --wait 1h -- touch ran";
    let mut command = stage.run("", again);
    command.env("PROXY", proxy.url());
    assert_refused_inside(&stage, Tool::start(command), "k");
    assert!(questions.count() > 1);
}

/// Without the server's clock, the fencing tokens of each lock begin at 1.
#[test]
fn a_command_waits_for_another_lock_with_the_token_of_its_own() {
    let (stage, elsewhere) = (Stage::new(), lock_testkit::server::RedisServer::start());
    let inner = "\"$FENCELOCK\" run --key k --wait 100s --without-server-clock -- true";
    // Another key, and the same key at another server.
    for (key, server) in [("other", &stage.server), ("k", &elsewhere)] {
        stage.server.cli(&["SET", "k", "other-client"]);
        stage.server.cli(&["SET", "{k}:fencelock:fence", "1"]);
        let url = server.url();
        let outer = ["run", "--key", key, "--url", &url, "--without-server-clock"];
        let command = ["--", "sh", "-c", inner];
        let tool = Tool::start(stage.tool(outer.into_iter().chain(command)));
        eventually("it waits, or has ended", || {
            stage.waiters() == 1 || !is_alive(tool.pid())
        });
        stage.server.cli(&["DEL", "k"]);
        assert_eq!(tool.code(), 0, "inside {key}");
    }
}

/// Each prefix has its own counter of fencing tokens for the same key.
#[test]
fn a_command_that_names_its_lock_by_another_prefix_would_also_wait_for_itself() {
    let stage = Stage::new();
    let whole = "run --key shop:x";
    let split = "run --prefix shop: --key x";
    for (outer, inner) in [(whole, split), (split, whole)] {
        // Both counters exist.
        for options in [outer, inner] {
            let words = options.split_whitespace().chain(["--", "true"]);
            assert_eq!(code(stage.tool(words)), 0);
        }
        let script = format!("\"$FENCELOCK\" {inner} --wait 1s -- touch ran");
        let words = outer.split_whitespace();
        let command = stage.tool(words.chain(["--", "sh", "-c", &script]));
        assert_refused_inside(&stage, Tool::start(command), "shop:x");
    }
}

#[test]
fn a_server_that_comes_later_is_waited_for() {
    let mut stage = Stage::new();
    stage.server.stop();
    let waiting = Tool::start(stage.run("--wait 100s", "exit 5"));
    std::thread::sleep(SECOND);
    stage.server.restart();
    assert_eq!(waiting.code(), 5);
    // A server that has no room for another client.
    let mut client = std::net::TcpStream::connect(("127.0.0.1", stage.server.port())).unwrap();
    stage.server.cli(&["CONFIG", "SET", "maxclients", "1"]);
    let waiting = Tool::start(stage.run("--wait 100s", "exit 6"));
    std::thread::sleep(SECOND);
    std::io::Write::write_all(&mut client, b"CONFIG SET maxclients 100\r\n").unwrap();
    assert_eq!(waiting.code(), 6);
}

#[test]
fn a_lock_that_is_left_to_expire_outlives_a_command_that_succeeds() {
    let stage = Stage::new();
    assert_eq!(code(stage.run("--leave-to-expire", "exit 1")), 1);
    assert!(!stage.is_held(), "a command that failed may run again");
    assert_eq!(code(stage.run("--leave-to-expire", "exit 0")), 0);
    assert!(stage.is_held());
    assert_eq!(code(stage.run("--try --leave-to-expire", "exit 0")), 75);
}

#[test]
fn processes_that_the_command_leaves_running_are_ended_before_the_release() {
    let stage = Stage::new();
    let script = "(trap '' TERM; echo $$ > sub; sleep 100; sleep 100) & sleep 100 & echo $! > pid; \
        while ! [ -s sub ]; do sleep 0.01; done; exit 3";
    assert_eq!(code(stage.run("--grace 2s", script)), 3);
    assert!(!is_alive(stage.pid("pid")));
    assert!(!stage.is_held());
}

#[test]
fn signals_are_forwarded_to_the_command() {
    let stage = Stage::new();
    for (signal, name) in [
        (Signal::TERM, "TERM"),
        (Signal::INT, "INT"),
        (Signal::USR1, "USR1"),
        // Some images stop their program with it, such as that of httpd.
        (Signal::WINCH, "WINCH"),
    ] {
        let script = format!("trap 'exit 7' {name}; echo $$ > pid; while :; do sleep 0.05; done");
        let tool = Tool::start(stage.run("", &script));
        stage.read("pid");
        tool.signal(signal);
        assert_eq!(tool.code(), 7, "{name}");
        assert!(!stage.is_held());
        fs::remove_file(stage.path("pid")).unwrap();
    }
}

#[test]
fn a_worker_that_gets_signals_alone_finishes_its_jobs() {
    let stage = Stage::new();
    let worker = "sh -c 'echo $$ > job; while ! [ -e end ]; do sleep 0.02; done; echo done > done' & \
        job=$!; \
        trap 'echo told > told; wait $job; exit 7' TERM; echo $$ > pid; wait $job; exit 1";
    let tool = Tool::start(stage.run("--signal-command-only", worker));
    stage.read("pid");
    stage.read("job");
    tool.signal(Signal::TERM);
    stage.read("told");
    fs::write(stage.path("end"), "").unwrap();
    assert_eq!(tool.code(), 7);
    assert_eq!(stage.read("done"), "done");
    // If the lock is lost, the jobs end too.
    for file in ["pid", "job", "told", "end", "done"] {
        fs::remove_file(stage.path(file)).unwrap();
    }
    let tool = Tool::start(stage.run("--signal-command-only --ttl 9s", worker));
    let job = stage.pid("job");
    stage.server.cli(&["DEL", "k"]);
    assert_eq!(tool.code(), 79);
    assert!(!is_alive(job));
}

/// Not a test by itself, but the command of the next test.
#[test]
fn command_in_another_group() {
    if std::env::var_os("FENCELOCK_TEST_GROUP").is_some() {
        let group = getpgid(getppid()).unwrap();
        setpgid(None, Some(group)).unwrap();
        fs::write("pid", format!("{}\n", std::process::id())).unwrap();
        std::thread::sleep(100 * SECOND);
    } else {
        lock_testkit::not_applicable("it is only the child process of another test");
    }
}

#[test]
fn a_command_that_has_joined_another_group_gets_signals() {
    let stage = Stage::new();
    let this = std::env::current_exe().unwrap();
    let test = ["--exact", "run::command_in_another_group"];
    let mut command = stage.tool(["run", "--key", "k", "--"]);
    command.arg(this).args(test).env("FENCELOCK_TEST_GROUP", "");
    // After `unshare --pid`, the group of the test is outside the namespace, and cannot be joined.
    command.process_group(0);
    let tool = Tool::start(command);
    stage.read("pid");
    tool.signal(Signal::TERM);
    assert_eq!(tool.code(), 128 + 15);
    assert!(!stage.is_held());
}

#[test]
fn a_stopped_command_ends_when_fencelock_gets_sigterm() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("", "echo $$ > pid; while :; do sleep 0.05; done"));
    kill_process_group(stage.pid("pid"), Signal::STOP).unwrap();
    tool.signal(Signal::TERM);
    assert_eq!(tool.code(), 128 + 15);
    assert!(!stage.is_held());
}

/// `nohup` starts programs like this.
#[test]
#[cfg(target_os = "linux")]
fn a_signal_that_was_ignored_stays_ignored() {
    let stage = Stage::new();
    let script = "trap '' HUP; exec \"$0\" run --key k -- sh -c \
        'echo $$ > pid; while ! [ -e go ]; do sleep 0.02; done; exit 5'";
    let mut shell = stage.tool([]);
    let name = shell.get_program().to_owned();
    shell = {
        let mut sh = std::process::Command::new("sh");
        sh.args(["-c", script]).arg(name);
        sh.env("LOCK_URL", stage.server.url())
            .current_dir(shell.get_current_dir().unwrap());
        sh
    };
    let tool = Tool::start(shell);
    let command = stage.pid("pid");
    tool.signal(Signal::HUP);
    kill_process(command, Signal::HUP).unwrap();
    std::thread::sleep(SECOND / 5);
    assert!(is_alive(command));
    fs::write(stage.path("go"), "").unwrap();
    assert_eq!(tool.code(), 5);
}

#[test]
fn the_command_reads_the_standard_input() {
    let stage = Stage::new();
    fs::write(stage.path("input"), "one\ntwo\n").unwrap();
    let mut piped = stage.run("", "read first; echo $first; cat");
    piped.stdin(fs::File::open(stage.path("input")).unwrap());
    let output = Tool::start(piped).output();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "one\ntwo\n");
    // The command inherits no other file of this process.
    let output = Tool::start(stage.run("", "ls /dev/fd/ | wc -l")).output();
    let ours = std::process::Command::new("sh")
        .args(["-c", "ls /dev/fd/ | wc -l"])
        .stdin(std::process::Stdio::null())
        .output();
    assert_eq!(output.stdout, ours.unwrap().stdout);
}

#[test]
fn a_signal_while_waiting_ends_the_wait_and_leaves_nothing() {
    let stage = Stage::new();
    stage.server.cli(&["SET", "k", "other-client"]);
    let tool = Tool::start(stage.run("--wait 100s", "touch ran"));
    eventually("it waits", || stage.waiters() == 1);
    tool.signal(Signal::INT);
    assert_eq!(tool.code(), 128 + 2);
    assert!(!stage.path("ran").exists());
    assert_eq!(stage.server.cli(&["GET", "k"]).text(), "other-client");
}

#[test]
fn a_resized_terminal_does_not_end_the_wait() {
    let stage = Stage::new();
    stage.server.cli(&["SET", "k", "other-client"]);
    let tool = Tool::start(stage.run("--wait 100s", "exit 5"));
    eventually("it waits", || stage.waiters() == 1);
    tool.signal(Signal::WINCH);
    stage.server.cli(&["DEL", "k"]);
    assert_eq!(tool.code(), 5);
}

#[test]
fn a_missing_or_invalid_program_has_the_exit_codes_of_shells() {
    let stage = Stage::new();
    let run = |program: &str| code(stage.tool(["run", "--key", "k", "--try", "--", program]));
    assert_eq!(run("./not-there"), 127);
    fs::write(stage.path("text"), "text").unwrap();
    fs::set_permissions(stage.path("text"), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(run("./text"), 126);
    assert!(!stage.is_held(), "the lock is released");
}

#[test]
fn a_shell_command_without_a_shell_is_an_error_with_advice() {
    let stage = Stage::new();
    let command = stage.tool(["run", "--key", "k", "--try", "--", "echo a | wc"]);
    let output = output(command);
    assert_eq!(output.status.code(), Some(127), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("sh -c \"echo a | wc\""), "{said}");
}

#[test]
fn a_store_that_is_down_has_its_own_exit_code_and_runs_nothing() {
    let mut stage = Stage::new();
    let url = stage.server.url();
    stage.server.stop();
    let output = Tool::start(stage.run("--wait 1s", "touch ran")).output();
    assert_eq!(output.status.code(), Some(69), "{output:?}");
    assert!(!stage.path("ran").exists());
    let mut encrypted = stage.run("--try", "touch ran");
    encrypted.env("LOCK_URL", url.replace("redis://", "rediss://"));
    assert_eq!(code(encrypted), 69, "TLS is supported");
    for other in [
        "valkey://h:1",
        "valkeys://127.0.0.1:1",
        "valkey+unix:///nowhere",
        "unix:///nowhere",
    ] {
        let mut command = stage.run("--try", "touch ran");
        command.env("LOCK_URL", other.replace("//h", "//127.0.0.1"));
        assert_eq!(code(command), 69, "{other}");
    }
    let mut refused = stage.run("--try", "touch ran");
    refused.env("LOCK_URL", url.replace("redis://", "redis://user:secret@"));
    let said = String::from_utf8(Tool::start(refused).output().stderr).unwrap();
    assert!(!said.contains("secret"), "{said}");
}

#[test]
fn invalid_arguments_have_their_own_exit_code() {
    let stage = Stage::new();
    for wrong in [
        &["run", "--key", "k", "--ttl", "0.5", "--", "true"][..],
        &["run", "--key", "", "--try", "--", "true"],
        &["run", "--key", "k", "--grace", "29s", "--", "true"],
        &["run", "--key", "k", "--label", "a\nb", "--", "true"],
        &["run", "--key", "k", "--hold-at-most", "10s", "--", "true"],
        &["run", "--key", "k"],
        &["run", "--", "true"],
        &["release", "--key", "k"],
        &["what"],
        &[],
    ] {
        assert_eq!(code(stage.tool(wrong.iter().copied())), 64, "{wrong:?}");
    }
    for (url, advice) in [
        ("what://host", "use redis://"),
        ("host:6379", "redis://host"),
        ("redis://127.0.0.1:473911", "port"),
    ] {
        let mut invalid = stage.run("--try", "true");
        invalid.env("LOCK_URL", url);
        let output = Tool::start(invalid).output();
        assert_eq!(output.status.code(), Some(64), "{output:?}");
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(said.contains(advice), "{url}: {said}");
    }
    let mut without = stage.run("--try", "true");
    without.env_remove("LOCK_URL");
    let output = Tool::start(without).output();
    assert_eq!(output.status.code(), Some(64), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(
        said.contains("LOCK_URL") && said.contains("--url"),
        "{said}"
    );
    let calls = stage.server.cli(&["INFO", "commandstats"]).text();
    assert!(!calls.contains("cmdstat_eval"), "nothing was sent: {calls}");
}

#[test]
fn the_help_names_the_variables_the_exit_codes_and_the_rare_options() {
    let stage = Stage::new();
    let help = Tool::start(stage.tool(["run", "--help"])).output();
    assert_eq!(help.status.code(), Some(0));
    let text = String::from_utf8(help.stdout).unwrap();
    for word in [
        "FENCELOCK_TOKEN",
        "FENCELOCK_DEADLINE",
        "SIGKILL",
        "--op-timeout",
        "fencelock-run.1",
        " 75 ",
        " 79 ",
        " 69 ",
        "--try",
        "LOCK_URL",
    ] {
        assert!(text.contains(word), "{word} is missing in:\n{text}");
    }
}
