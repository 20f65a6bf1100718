//! `fencelock check` names each wrong set-up, and finds nothing on a healthy store.

use lock_testkit::server::{Port, PostgresServer, RedisCluster, RedisOptions};
use serde_json::Value;

use crate::common::{Stage, told};

/// `expected` has the topic and the verdict of each finding that is not ok.
#[track_caller]
fn assert_finds(stage: &Stage, url: &str, option: &str, expected: &str) {
    let mut check = stage.tool(["check", "--json", "--url", url]);
    let output = check.args(option.split_whitespace()).output().unwrap();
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
        (
            "CONFIG SET maxmemory 1",
            "rights:unknown recovery:unknown limits:warning lock:failed",
        ),
    ] {
        stage.server.cli(&change.split(' ').collect::<Vec<_>>());
        assert_finds(&stage, &stage.server.url(), "", expected);
    }
}

#[test]
fn on_a_redis_cluster() {
    let (stage, down) = (Stage::new(), Port::free());
    let [cluster, other] = [2, 1].map(|it| RedisCluster::with(&RedisOptions::new(), it, 0));
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let beside = |port| {
        format!(
            "redis-cluster://localhost:{},127.0.0.1:{port}",
            first.port()
        )
    };
    for (node, expected) in [
        (&other.nodes[0], "durability:warning durability:warning"),
        (first, "durability:warning"),
        (second, ""),
    ] {
        node.cli(&["CONFIG", "SET", "appendonly", "yes"]);
        node.cli(&[
            "CONFIG",
            "SET",
            "cluster-preferred-endpoint-type",
            "unknown-endpoint",
        ]);
        // A cluster can name nodes on other machines.
        let expected = format!("tls:warning {expected}");
        assert_finds(&stage, &beside(second.port()), "", expected.trim());
    }
    assert_finds(
        &stage,
        &beside(down.number()),
        "",
        "hosts:warning tls:warning",
    );
    assert_finds(
        &stage,
        &beside(other.nodes[0].port()),
        "",
        "hosts:failed tls:warning",
    );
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
        (server.url() + "?options=-csynchronous_commit%3Doff", ""),
    ] {
        assert_finds(&stage, &url, "", expected);
    }
    for (url, expected) in [(server.url(), ""), (other.url(), "wakeups:warning")] {
        assert_finds(
            &stage,
            &server.url(),
            &format!("--wakeup-url={url}"),
            expected,
        );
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
    let (stage, down) = (Stage::new(), Port::free());
    // Both get the same cluster id, as two machines with the default settings do.
    let peer = format!("http://127.0.0.1:{}", down.number());
    let [server, other] = ["--max-txn-ops=64", "--max-txn-ops=63"].map(|limit| {
        let advertised = format!("--initial-advertise-peer-urls={peer}");
        EtcdServer::start_with(&[
            limit,
            "--name=a",
            &advertised,
            &format!("--initial-cluster=a={peer}"),
        ])
    });
    let proxy = server.grpc_proxy();
    let beside = |port| format!("{},127.0.0.1:{port}", server.url());
    for (url, option, expected) in [
        (proxy.url(), "", ""),
        (other.url(), "", "limits:warning"),
        (beside(proxy.port()), "--prefix=/shop:", ""),
        (server.url(), "--prefix=/locks/shop/", "prefix:warning"),
        (beside(down.number()), "", "hosts:warning"),
        (beside(other.port()), "", "hosts:failed"),
    ] {
        assert_finds(&stage, &url, option, expected);
    }
}

#[cfg(feature = "mysql")]
#[test]
fn on_mysql_beside_tables_that_a_dump_would_lock() {
    let stage = Stage::new();
    let server = lock_testkit::server::MysqlServer::start_with(&[]);
    for (change, expected) in [
        ("DO 1", ""),
        ("CREATE TABLE shop.orders (id INT)", "backups:warning"),
    ] {
        server.sql(change);
        let (code, said) = told(stage.tool(["init", "--url", &server.url()]));
        let has_advice = said.contains("--single-transaction");
        assert_eq!((code, has_advice), (0, !expected.is_empty()), "{said}");
        assert_finds(&stage, &server.url(), "", expected);
    }
}
