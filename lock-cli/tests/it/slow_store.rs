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
