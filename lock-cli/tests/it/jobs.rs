//! `fencelock jobs`, on each store.

use std::process::{Command, Stdio};

use lock_testkit::server::{PostgresServer, RedisServer};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::{Stage, TABLE, Tool, code, daily, eventually, printed, told};

/// Runs a job to each of its ends on the store of these variables, and looks them up.
pub(crate) fn assert_ends_are_told_apart(variables: &[(&str, &str)]) {
    let stage = Stage::new();
    let tool = |arguments: &str, script: &[&str]| {
        let mut command = stage.tool(arguments.split_whitespace().chain(script.iter().copied()));
        command.env_clear().env("PATH", "/usr/bin:/bin");
        command.envs(variables.iter().copied());
        command
    };
    let run = |key: &str, options: &str, script: &str| {
        let arguments = format!("run -p shop: -k {key} --label web-1 {options} -- sh -c");
        tool(&arguments, &[script])
    };
    let hang = |key: &str, options: &str| {
        let mut command = run(key, options, &format!("echo > {key}; exec cat"));
        command.stdin(Stdio::piped());
        let tool = Tool::start(command);
        stage.read(key);
        tool
    };
    let jobs = || -> Vec<Value> {
        let lines = printed(tool("jobs -p shop: --json", &[]));
        lines.lines().map(|line| line.parse().unwrap()).collect()
    };
    let has_start = |key: &str| {
        let mut jobs = jobs().into_iter();
        jobs.any(|job| job["key"] == key && job["last_start"]["state"] == "running")
    };
    assert_eq!(code(run("done", &daily(), "exit 4")), 4);
    assert_eq!(code(run("done", &daily(), "true")), 0);
    assert_eq!(code(run("failed", &daily(), "exit 3")), 3);
    assert_eq!(code(run("signal", &daily(), "kill -9 $$")), 137);
    let killed = hang("killed", &daily());
    let _running = hang("running", &daily());
    let _by_hand = hang("skipped", "");
    assert_eq!(
        code(run("skipped", &format!("{} --try", daily()), "true")),
        75
    );
    assert_eq!(code(run("no-job", "", "true")), 0);
    assert!(has_start("shop:killed"));
    killed.signal(Signal::KILL);
    eventually("the killed job has ended", || !has_start("shop:killed"));

    let summary = |job: &Value| {
        let latest = &job["latest"];
        assert_eq!(latest["label"], "web-1", "{job}");
        json!([
            job["key"],
            latest["state"],
            latest["cause"],
            latest["exit_code"],
            latest["signal"]
        ])
    };
    let all = jobs();
    let expected = [
        json!(["shop:done", "done", null, null, null]),
        json!(["shop:failed", "failed", "exit_code", 3, null]),
        json!(["shop:killed", "failed", "no_result", null, null]),
        json!(["shop:running", "running", null, null, null]),
        json!(["shop:signal", "failed", "signal", null, 9]),
        json!(["shop:skipped", "skipped", "busy", null, null]),
    ];
    assert_eq!(all.iter().map(summary).collect::<Vec<_>>(), expected);
    assert_eq!(all[0]["last_failure"]["exit_code"], 4);
    assert!(all[0]["last_success"]["duration_ms"].is_u64());

    let table = printed(tool("jobs", &[]));
    let states = [
        "done",
        "failed (exit code 3)",
        "failed (no result)",
        "running",
    ];
    for (line, state) in table.lines().skip(1).zip(states) {
        assert!(
            line.starts_with("\"shop:\"") && line.contains(&format!("  {state}  ")),
            "{table}"
        );
    }
    assert_eq!(table.lines().count(), 7, "{table}");
    assert_eq!(printed(tool("jobs -p other:", &[])), "no job was found\n");

    assert!(printed(tool("jobs -p shop: -k skipped --forget", &[])).starts_with("deleted"));
    assert!(jobs().iter().all(|job| job["key"] != "shop:skipped"));
    // A quorum has no shared locks.
    if variables
        .iter()
        .all(|(_, value)| value.matches("://").count() < 3)
    {
        crate::lead::assert_candidates_are_listed(|arguments| tool(arguments, &[]));
        let limited = format!("{} --max-starts 2", daily());
        let codes = [(); 3].map(|()| code(run("limited", &limited, "exit 3")));
        assert_eq!(codes, [3, 3, 80]);
    }
}

#[test]
fn the_history_names_the_limit_of_a_hold() {
    let stage = Stage::new();
    let options = format!("{} --grace 5s --hold-at-most 7s", daily());
    assert_eq!(code(stage.run(&options, "exec sleep 1000")), 79);
    assert!(printed(stage.tool(["jobs"])).contains("failed (held too long)"));
}

#[test]
fn json_escapes_control_characters() {
    let (stage, key) = (Stage::new(), "é\u{9b}\u{202e}");
    let line = printed(stage.tool(["status", "--json", "-k", key]));
    assert!(line.contains(r"é\u009b\u202e"), "{line}");
    assert_eq!(line.parse::<Value>().unwrap()["key"], key);
}

#[test]
fn ends_are_told_apart_on_redis() {
    let server = RedisServer::start();
    assert_ends_are_told_apart(&[("LOCK_URL", &server.url())]);
}

#[test]
#[cfg(feature = "fred")]
fn ends_are_told_apart_through_fred() {
    let server = RedisServer::start();
    assert_ends_are_told_apart(&[("LOCK_URL", &format!("fred+{}", server.url()))]);
}

#[test]
fn ends_are_told_apart_on_a_quorum() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::url).join(" ");
    assert_ends_are_told_apart(&[("LOCK_URL", &urls)]);
}

#[test]
fn ends_are_told_apart_on_postgresql() {
    let server = PostgresServer::start();
    server.sql(TABLE);
    server.sql(include_str!("../../../lock-postgres/src/sql/migration.sql"));
    assert_ends_are_told_apart(&[("LOCK_URL", &server.url())]);
}

#[test]
#[cfg(feature = "files")]
fn ends_are_told_apart_in_files() {
    let directory = lock_testkit::server::Directory::new();
    let url = format!("file://{}/locks", directory.path().display());
    assert_ends_are_told_apart(&[("LOCK_URL", &url)]);
}

#[test]
#[cfg(feature = "etcd")]
fn ends_are_told_apart_on_etcd() {
    use lock_testkit::server::EtcdServer;
    if EtcdServer::is_here() {
        let server = EtcdServer::start();
        assert_ends_are_told_apart(&[("LOCK_URL", &server.url())]);
    }
}

#[test]
#[cfg(feature = "mysql")]
fn ends_are_told_apart_on_mysql() {
    let (stage, server) = (
        Stage::new(),
        lock_testkit::server::MysqlServer::start_with(&[]),
    );
    let (_, said) = told(stage.tool(["status", "--key", "k", "--url", &server.url()]));
    assert!(
        said.contains("fencelock init") && !said.contains("CREATE TABLE"),
        "{said}"
    );
    assert_eq!(code(stage.tool(["init", "--url", &server.url()])), 0);
    assert_ends_are_told_apart(&[("LOCK_URL", &server.url())]);
}

fn jobs(stage: &Stage, options: &str) -> Command {
    stage.tool(["jobs"].into_iter().chain(options.split_whitespace()))
}

#[test]
fn the_exit_code_tells_a_monitor_of_a_job_that_is_overdue_or_unknown() {
    let stage = Stage::new();
    assert_eq!(code(jobs(&stage, "--max-age 26h")), 1);
    assert_eq!(code(jobs(&stage, "--key k")), 0);
    let (unknown, said) = told(jobs(&stage, "--key k --max-age 26h"));
    assert!(
        unknown == 1 && said.contains("no record of the job \"k\""),
        "{said}"
    );

    assert_eq!(code(stage.run(&daily(), "exit 3")), 3);
    let (failed, said) = told(jobs(&stage, "--max-age 26h"));
    assert!(
        failed == 1 && said.contains("no success is recorded"),
        "{said}"
    );

    assert_eq!(code(stage.run(&daily(), "true")), 0);
    assert_eq!(
        told(jobs(&stage, "--key k --max-age 26h")),
        (0, String::new())
    );
    let (late, said) = told(jobs(&stage, "--max-age 1ms"));
    assert!(late == 1 && said.contains("its last success was"), "{said}");
}

#[test]
fn a_success_of_an_older_version_counts() {
    let stage = Stage::new();
    let note = format!("{:032}:done day 2026-01-01 2026-01-01T03:00:05Z web-1", 7);
    stage
        .server
        .cli(&["SET", "{k}:fencelock:done1", &note, "EX", "600"]);
    let job: Value = printed(jobs(&stage, "--json --max-age 100years"))
        .parse()
        .unwrap();
    assert_eq!(job["last_success"]["time"], "2026-01-01T03:00:05Z");
    assert_eq!(job["overdue"], false);
    assert_eq!(code(jobs(&stage, "--max-age 26h")), 1);
}

#[test]
fn a_full_redis_keeps_the_history_and_a_signal_ends_the_wait_for_it() {
    let stage = Stage::new();
    assert_eq!(code(stage.run("--once-per month", "true")), 0);
    let script = "echo > started; until [ -e full ]; do sleep 0.02; done";
    let mut job = stage.run(&format!("{} --verbose", daily()), script);
    job.stderr(std::fs::File::create(stage.path("log")).unwrap());
    let job = Tool::start(job);
    stage.read("started");
    stage.server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    std::fs::write(stage.path("full"), "").unwrap();
    let start = fencelock::Moment::now();
    let has_said = |text| stage.read("log").contains(text);
    eventually("the note is refused", || has_said("the store is failing"));
    job.signal(Signal::TERM);
    assert!(job.code() == 0 && has_said("may run again"));
    assert!(start.elapsed().as_secs() < 100);
    let record = stage.server.cli(&["EXISTS", "{k}:fencelock:success"]);
    assert_eq!(record.integer(), 1);
}
