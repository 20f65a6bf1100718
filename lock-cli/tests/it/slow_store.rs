//! The command with its default settings, while the round trip is 4 s.

use std::{fs, thread};

use lock_testkit::tcp_proxy::TcpProxy;

use crate::common::{SECOND, Stage, Tool, code};

#[test]
fn a_job_keeps_its_lock_and_its_success_is_recorded() {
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
