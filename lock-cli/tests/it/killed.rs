//! After `kill -9` of `fencelock run`, its second process releases the lock.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use lock_testkit::server::{PostgresServer, RedisServer};
use rustix::process::Signal;

use crate::common::{Stage, Tool, code, daily, eventually, is_alive, is_stopped, printed};

const HANGS: &str = "echo $$ > pid; exec sleep 1000";

/// Kills `tool`, and waits until the enforcer has ended too: it has the same standard error.
fn kill(stage: &Stage, tool: Tool) {
    stage.read("pid");
    tool.signal(Signal::KILL);
    let output = tool.output();
    assert!(output.stderr.is_empty(), "{output:?}");
    fs::remove_file(stage.path("pid")).unwrap();
}

#[test]
fn the_lock_is_released_when_the_command_is_gone_and_not_before() {
    let script = "trap 'echo > asked' TERM; echo $$ > pid; while ! [ -e go ]; do sleep 0.02; done";
    for stage in Stage::of_each_store() {
        let tool = Tool::start(stage.run("--ttl 1h --grace 10m", script));
        stage.read("pid");
        tool.signal(Signal::KILL);
        stage.read("asked");
        assert!(!stage.is_free());
        fs::write(stage.path("go"), "").unwrap();
        tool.output();
        assert!(stage.is_free());
    }
}

#[test]
fn each_kind_of_lock_is_released() {
    for stage in Stage::of_each_store() {
        for options in ["--shared", "--at-most 3", "--key other", "--prefix p:"] {
            kill(
                &stage,
                Tool::start(stage.run(&format!("--ttl 1h {options}"), HANGS)),
            );
            assert_eq!(printed(stage.tool(["list"])), "", "{options}");
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_job_that_was_running_leaves_its_period_to_the_next_machine() {
    for period in [daily(), "--every 1h".to_owned()] {
        for stage in Stage::of_each_store() {
            let tool = Tool::start(stage.run(&format!("--ttl 1h {period}"), HANGS));
            let enforcer = tool.enforcer(stage.pid("pid")).unwrap().as_raw_nonzero();
            // Before that, it cannot know which process has ended first, and leaves the lock.
            eventually("the enforcer watches both processes", || {
                let files = fs::read_dir(format!("/proc/{enforcer}/fdinfo")).unwrap();
                let mut files = files.flatten().flat_map(|it| fs::read_to_string(it.path()));
                files.any(|file| file.matches("tfd:").count() == 2)
            });
            kill(&stage, tool);
            assert_eq!(
                code(stage.run(&format!("--try {period}"), "exit 5")),
                5,
                "{period}"
            );
        }
    }
}

/// `fencelock` is stopped, so the kill comes between the end of the job and the use of its period.
#[test]
fn the_lock_of_a_job_that_has_succeeded_stays() {
    let script = "echo $$ > pid; while ! [ -e go ]; do sleep 0.02; done";
    for period in [daily(), "--every 1h".to_owned()] {
        for stage in Stage::of_each_store() {
            let tool = Tool::start(stage.run(&format!("--ttl 1h {period}"), script));
            let job = stage.pid("pid");
            tool.signal(Signal::STOP);
            eventually("it is stopped", || is_stopped(tool.pid()));
            fs::write(stage.path("go"), "").unwrap();
            eventually("the job has ended", || !is_alive(job));
            kill(&stage, tool);
            assert!(!stage.is_free(), "{period}");
        }
    }
}

#[test]
fn a_quorum_is_released() {
    let (stage, redis, postgres) = (Stage::new(), RedisServer::start(), PostgresServer::start());
    postgres.sql(crate::common::TABLE);
    let options = format!(
        "--ttl 1h -u {} -u {} -u {}",
        stage.server.url(),
        redis.url(),
        postgres.url()
    );
    kill(&stage, Tool::start(stage.run(&options, HANGS)));
    assert_eq!(
        code(stage.run(&format!("{options} --wait 1m"), "exit 5")),
        5
    );
}

#[test]
fn a_password_from_a_pipe_serves_the_second_process_too() {
    let stage = Stage::new();
    stage.server.add_user("user", "word", "~* &* +@all");
    let (password, mut writer) = std::io::pipe().unwrap();
    writer.write_all(b"user\nword\n").unwrap();
    drop(writer);
    let mut tool = stage.run("--ttl 1h --password-file /dev/stdin", HANGS);
    tool.stdin(Stdio::from(password));
    kill(&stage, Tool::start(tool));
    assert!(stage.is_free());
}
