//! The command with its default settings, on a store that is slow or does not answer.

use std::net::TcpListener;
use std::{fs, thread};

use lock_testkit::tcp_proxy::TcpProxy;

use crate::common::{SECOND, Stage, Tool, code};

#[test]
fn at_a_round_trip_of_4_s_a_job_keeps_its_lock_and_its_success_is_recorded() {
    let stage = Stage::new();
    let proxy = TcpProxy::start(stage.server.port());
    let script = "echo $$ > pid; while ! [ -e go ]; do sleep 0.1; done";
    let mut command = stage.run("--once-per month", script);
    command.env("LOCK_URL", format!("redis://{}", proxy.address()));
    let tool = Tool::start(command);
    stage.read("pid");
    proxy.set_delay(2 * SECOND);
    // Without a renewal, the job gets SIGTERM after 20 s.
    thread::sleep(22 * SECOND);
    fs::write(stage.path("go"), "").unwrap();
    let output = tool.output();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(
        code(stage.run("--once-per month --done-code 7 --try", "true")),
        7
    );
}

/// The connection of the application is dead too, so renewals must not wait only for that.
#[test]
fn a_job_outlasts_dead_connections_and_logins_that_hang_for_13_s() {
    let (stage, silent) = (Stage::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let proxy = TcpProxy::start(stage.server.port());
    let mut command = stage.run("--ttl 30s", "echo $$ > pid; sleep 25; exit 5");
    command.env("LOCK_URL", format!("redis://{}", proxy.address()));
    let tool = Tool::start(command);
    stage.read("pid");
    // Renewals have their own connection by now.
    thread::sleep(4 * SECOND);
    proxy.redirect(silent.local_addr().unwrap());
    proxy.silence();
    thread::sleep(13 * SECOND);
    proxy.redirect(([127, 0, 0, 1], stage.server.port()).into());
    let output = tool.output();
    assert_eq!(output.status.code(), Some(5), "{output:?}");
}

#[test]
fn at_a_round_trip_of_4_s_a_leader_keeps_its_term() {
    let stage = Stage::new();
    let proxy = TcpProxy::start(stage.server.port());
    let script = "[ -e term ] && exit 6; echo first > term; sleep 24; exit 5";
    let mut command = stage.tool(["lead", "--key", "k", "--", "sh", "-c", script]);
    command.env("LOCK_URL", format!("redis://{}", proxy.address()));
    let tool = Tool::start(command);
    stage.read("term");
    proxy.set_delay(2 * SECOND);
    assert_eq!(tool.code(), 5);
    assert!(!stage.is_held());
}

#[test]
#[cfg(feature = "files")]
fn a_slow_disk_delays_a_long_lock_and_the_record_of_a_success() {
    let (stage, program) = (Stage::new(), env!("CARGO_BIN_EXE_fencelock"));
    let on_slow_disk = |arguments: &str| {
        let mut strace = std::process::Command::new("strace");
        strace.args("-fqq -o /dev/null -e inject=fdatasync:delay_enter=2500000".split(' '));
        strace.env(
            "LOCK_URL",
            format!("file://{}", stage.path("locks").display()),
        );
        strace
            .arg(program)
            .args(arguments.split(' '))
            .output()
            .ok()?
            .status
            .code()
    };
    if on_slow_disk("--version") != Some(0) {
        return lock_testkit::skip("strace does not work here");
    }
    assert_eq!(on_slow_disk("run --key long --ttl 1h -- true"), Some(0));
    for expected in [0, 7] {
        let job = "run --key k --once-per month --done-code 7 -- true";
        assert_eq!(on_slow_disk(job), Some(expected));
    }
}

#[test]
fn a_leader_that_is_refused_for_a_while_leads_again() {
    let stage = Stage::new();
    stage.server.add_user("app", "word", "~* &* +@all");
    let script = "[ -e refused ] && exit 6; echo $$ > pid; exec sleep 1000";
    let mut command = stage.tool(["lead", "-k", "k", "--ttl", "6s", "--", "sh", "-c", script]);
    command.env("LOCK_URL", stage.server.url_for("app", "word"));
    let tool = Tool::start(command);
    stage.read("pid");
    stage.server.cli(&["ACL", "SETUSER", "app", "-@all"]);
    thread::sleep(10 * SECOND);
    fs::write(stage.path("refused"), "").unwrap();
    stage.server.cli(&["ACL", "SETUSER", "app", "+@all"]);
    assert_eq!(tool.code(), 6);
}

/// fred needs several round trips for the connection of the first renewal.
#[test]
#[cfg(feature = "fred")]
fn a_quorum_that_is_slow_before_the_first_renewal_keeps_the_lock() {
    let stages = [(); 3].map(|()| Stage::new());
    let proxies = stages
        .each_ref()
        .map(|it| TcpProxy::start(it.server.port()));
    let urls = proxies
        .each_ref()
        .map(|it| format!("fred+redis://{}", it.address()));
    let mut command = stages[0].run("", "echo $$ > pid; sleep 24; exit 5");
    command.env("LOCK_URL", urls.join(" "));
    let tool = Tool::start(command);
    stages[0].read("pid");
    proxies.iter().for_each(|it| it.set_delay(2 * SECOND));
    assert_eq!(tool.code(), 5);
}

/// A slow login would use up the timeout of the only attempt.
#[test]
fn without_a_wait_the_command_connects_before_its_attempt() {
    let stage = Stage::new();
    let [one_attempt, no_wait] = ["--try", "--wait 0"].map(|options| {
        let mut command = stage.run(options, "true");
        command.env(
            "LOCK_URL",
            format!("redis+unix://{}", stage.path("none").display()),
        );
        Tool::start(command).output()
    });
    assert_eq!(no_wait.status.code(), Some(69));
    assert_eq!(no_wait, one_attempt);
}
