//! `fencelock check` names each wrong set-up, and finds nothing on a healthy store.

use lock_testkit::server::{Port, PostgresServer};
use serde_json::Value;

use crate::common::{Stage, told};

/// `expected` has the topic and the verdict of each finding that is not ok.
#[track_caller]
fn assert_finds(stage: &Stage, url: &str, prefix: &str, expected: &str) {
    let mut check = stage.tool(["check", "--json", "--prefix", prefix, "--url", url]);
    let output = check.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let findings = printed
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).unwrap());
    let findings = findings.filter(|it| it["verdict"] != "ok");
    let findings: Vec<_> = findings
        .map(|it| format!("{}:{}", it["topic"], it["verdict"]))
        .collect();
    assert_eq!(
        findings.join(" ").replace('"', ""),
        expected,
        "{url}: {printed}"
    );
    assert_eq!(
        output.status.success(),
        !expected.contains("failed"),
        "{output:?}"
    );
}

#[test]
fn on_redis() {
    let stage = Stage::new();
    for (change, expected) in [
        ("CONFIG SET appendonly no", "durability:warning"),
        ("CONFIG SET appendonly yes", ""),
        (
            "SADD {fencelock-check}:fencelock:done1 data",
            "jobs:warning",
        ),
        ("CONFIG SET maxmemory 1", "rights:unknown lock:failed"),
    ] {
        stage.server.cli(&change.split(' ').collect::<Vec<_>>());
        assert_finds(&stage, &stage.server.url(), "", expected);
    }
}

#[test]
fn on_postgres() {
    let (stage, down) = (Stage::new(), Port::free());
    let [server, other] = ["fsync=on", "fsync=off"].map(|it| PostgresServer::start_with(&[it]));
    for url in [server.url(), other.url()] {
        assert_eq!(told(stage.tool(["init", "--url", &url])).0, 0);
    }
    let beside = |port| {
        format!(
            "application_name=x host = 127.0.0.1,127.0.0.1 port={},{port} user=postgres",
            server.port()
        )
    };
    for (url, expected) in [
        (server.url(), ""),
        (beside(server.port()), ""),
        (beside(down.number()), "hosts:warning"),
        (other.url(), "durability:warning"),
        (
            server.url() + "?options=-csynchronous_commit%3Doff",
            "durability:warning",
        ),
    ] {
        assert_finds(&stage, &url, "", expected);
    }
    server.sql("ALTER TABLE fencelock SET UNLOGGED");
    assert_finds(
        &stage,
        &beside(other.port()),
        "",
        "hosts:failed durability:warning",
    );
}

#[cfg(feature = "etcd")]
#[test]
fn on_etcd() {
    use lock_testkit::server::EtcdServer;
    if !EtcdServer::is_here() {
        return;
    }
    let (stage, server, other, down) = (
        Stage::new(),
        EtcdServer::start(),
        EtcdServer::start(),
        Port::free(),
    );
    let proxy = server.grpc_proxy();
    let beside = |port| format!("{},127.0.0.1:{port}", server.url());
    for (url, prefix, expected) in [
        (proxy.url(), "", ""),
        (beside(proxy.port()), "/shop:", ""),
        (server.url(), "/locks/shop/", "prefix:warning"),
        (beside(down.number()), "", "hosts:warning"),
        (beside(other.port()), "", "hosts:failed"),
    ] {
        assert_finds(&stage, &url, prefix, expected);
    }
}
