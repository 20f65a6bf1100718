//! The command on etcd.

use std::process::Command;

use lock_testkit::server::EtcdServer;

use crate::common::{Stage, code, printed};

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
    let keys = server.cli(&["get", "--prefix", "--keys-only", "/locks/"]);
    assert_eq!(keys.trim(), "/locks/k/fencelock-0");
    let list = tool("list");
    assert!(list.starts_with("\"k\""), "{list}");
    tool("release --force --key k");
    assert_eq!(run(), 0);
    assert_eq!(stage.read("log").lines().count(), 2);
}
