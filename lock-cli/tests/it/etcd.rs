//! The command on etcd.

use std::process::Command;
use std::time::Duration;

use lock_testkit::server::EtcdServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::common::{Stage, code, output, printed};

#[test]
fn a_job_runs_once_in_its_period_and_an_operator_can_free_its_lock() {
    if !EtcdServer::is_here() {
        return;
    }
    let (stage, server) = (Stage::new(), EtcdServer::start());
    let on_etcd = |mut command: Command| {
        command.env("LOCK_URL", format!("{}/locks/", server.url()));
        command
    };
    let run = || code(on_etcd(stage.run("--try --every 1h", "echo ran >> log")));
    let tool = |arguments: &str| printed(on_etcd(stage.tool(arguments.split(' '))));
    assert_eq!([run(), run()], [0, 75]);
    assert_eq!(stage.read("log").lines().count(), 1);
    let keys = server.cli(&["get", "--prefix", "--keys-only", "/locks/k/"]);
    assert_eq!(keys.trim(), "/locks/k/fencelock-0");
    let list = tool("list");
    assert!(list.starts_with("\"k\""), "{list}");
    assert!(tool("check").contains("took and released"));
    let status = output(on_etcd(stage.tool("status --all --key k".split(' '))));
    let status = String::from_utf8(status.stdout).unwrap();
    assert!(status.contains("token"), "{status}");
    let stale = stage.tool("release --force --key k --if-token 1".split(' '));
    assert_ne!(code(on_etcd(stale)), 0);
    assert_eq!(run(), 75);
    tool("release --force --key k");
    assert_eq!(run(), 0);
    assert_eq!(stage.read("log").lines().count(), 2);
}

#[test]
fn a_job_runs_once_in_a_period_of_the_calendar() {
    if !EtcdServer::is_here() {
        return;
    }
    let (stage, server) = (Stage::new(), EtcdServer::start());
    for _ in 0..2 {
        let mut command = stage.run("--once-per month", "date -u +%m >> log");
        command.env("LOCK_URL", server.url()).env("TZ", "UTC");
        output(command);
    }
    // The month may change between the runs.
    let log = stage.read("log");
    let months: Vec<_> = log.lines().collect();
    assert_ne!(months.first(), months.get(1));
}

#[test]
fn a_job_runs_far_from_etcd_with_a_longer_op_timeout() {
    if !EtcdServer::is_here() {
        return;
    }
    let (stage, server) = (Stage::new(), EtcdServer::start());
    let proxy = TcpProxy::start(server.port());
    // The three requests of a grant take longer than the default of 2 s.
    proxy.set_delay(Duration::from_millis(400));
    let run = |options| {
        let mut command = stage.run(options, "echo ran >> log");
        command.env("LOCK_URL", format!("etcd://{}", proxy.address()));
        code(command)
    };
    assert_eq!(run("--op-timeout 6s --ttl 30s"), 64);
    assert_eq!(run("--op-timeout 0"), 64);
    assert_eq!(run("--op-timeout 20s --ttl 2m --every 1h"), 0);
    assert_eq!(stage.read("log"), "ran");
    let mut status = stage.tool("status --all --key k".split(' '));
    status.env("LOCK_URL", server.url());
    let status = String::from_utf8(output(status).stdout).unwrap();
    assert!(status.contains("only kept"), "{status}");
}

#[test]
fn no_job_runs_on_the_hosts_of_two_clusters() {
    if !EtcdServer::is_here() {
        return;
    }
    let stage = Stage::new();
    let [one, other] = [(); 2].map(|()| EtcdServer::start());
    let url = format!("{},127.0.0.1:{}", one.url(), other.port());
    let mut run = stage.run("", "true");
    run.env("LOCK_URL", &url);
    let refused = output(run);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("different clusters"), "{refused:?}");
    assert_eq!(refused.status.code(), Some(69));
    let mut list = stage.tool(["list"]);
    list.env("LOCK_URL", &url);
    assert_eq!(code(list), 0);
}
