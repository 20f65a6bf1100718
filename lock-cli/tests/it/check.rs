//! `fencelock check`.

use lock_testkit::server::{Authority, Port, RedisOptions, RedisServer};
use serde_json::Value;

use crate::common::TABLE;
use crate::operator::Operator;

/// Asserts the exit code, and the topic and verdict of each finding. Returns the text for people.
/// These servers do not wait for the disk: `set_ups.rs` tests that warning.
#[track_caller]
fn checked(operator: &Operator, options: &str, code: i32, expected: &str) -> String {
    let printed = operator.sees(&format!("check --json {options}"), code, &[]);
    let describe = |line: &str| {
        let finding: Value = serde_json::from_str(line).unwrap();
        assert_eq!(finding["verdict"] == "ok", finding["advice"].is_null());
        let described = format!("{}:{}", finding["topic"], finding["verdict"]);
        described.replace('"', "").replace(":ok", "")
    };
    let findings = printed.lines().filter(|line| line.starts_with('{'));
    let findings: Vec<_> = findings
        .map(describe)
        .filter(|it| it != "durability:warning")
        .collect();
    assert_eq!(findings.join(" "), expected, "{printed}");
    operator.sees(&format!("check {options}"), code, &[])
}

#[test]
fn redis_is_checked_for_eviction_and_for_writes() {
    let fred = cfg!(feature = "fred").then_some("fred+");
    for client in [""].into_iter().chain(fred) {
        let mut operator = Operator::on(|stage| format!("{client}{}", stage.server.url()));
        let set = |name, value| operator.stage.server.cli(&["CONFIG", "SET", name, value]);
        checked(
            &operator,
            "",
            0,
            "connection tls rights eviction recovery lock",
        );
        operator.sees("list --table", 0, &["no held lock was found"]);
        set("maxmemory-policy", "allkeys-lru");
        set("maxmemory", "1gb");
        let text = checked(
            &operator,
            "",
            69,
            "connection tls rights eviction:failed recovery",
        );
        for part in ["allkeys-lru", "noeviction", "allow_eviction=true"] {
            assert!(text.contains(part), "{text}");
        }
        let allowing = format!("--url {}?allow_eviction=true", operator.url);
        checked(
            &operator,
            &allowing,
            0,
            "connection tls rights eviction:warning recovery lock",
        );
        set("maxmemory", "0");
        set("min-replicas-to-write", "1");
        checked(
            &operator,
            "",
            69,
            "connection tls rights:unknown eviction recovery:unknown lock:failed",
        );
        operator.stage.server.stop();
        let text = checked(&operator, "", 69, "connection:failed");
        assert!(text.contains("check that the server runs"), "{text}");
    }
}

#[test]
fn an_evicting_redis_runs_no_command_but_its_locks_can_be_inspected_and_released() {
    let operator = Operator::on_redis();
    let _holder = operator.hold("web1", "--key k");
    for (name, value) in [("maxmemory-policy", "allkeys-lru"), ("maxmemory", "1gb")] {
        operator.stage.server.cli(&["CONFIG", "SET", name, value]);
    }
    for words in [
        "init",
        "run --key other -- true",
        "run --try --key other -- true",
    ] {
        operator.sees(words, 69, &["allkeys-lru", "allow_eviction=true"]);
    }
    operator.sees("status --all --key k", 0, &["web1"]);
    operator.sees("list --table", 0, &["web1"]);
    operator.sees("release --force --key k --label web1", 0, &["released"]);
}

#[test]
fn a_writable_replica_fails_the_check() {
    let operator = Operator::on_redis();
    let server = &operator.stage.server;
    let primary = Port::free();
    server.cli(&["CONFIG", "SET", "replica-read-only", "no"]);
    server.cli(&["REPLICAOF", "127.0.0.1", &primary.number().to_string()]);
    let text = checked(
        &operator,
        "",
        69,
        "connection tls rights:unknown eviction recovery:unknown lock:failed",
    );
    assert!(text.contains("is a replica"), "{text}");
}

#[test]
fn missing_rights_on_redis_are_named() {
    let mut operator = Operator::on_redis();
    let least = "~lock:* &lock:* +evalsha +eval +set +get +getrange +type +del +pexpire +pttl \
                 +time +publish +subscribe +unsubscribe +ping";
    let queue = format!("{least} +zadd +zcard +zrangebyscore +zrem +zscore");
    let all = format!("{queue} +zcount +zrange +pexpireat");
    operator.url = operator.stage.server.url_for("app", "s3cret");
    for (rights, code, verdicts, part) in [
        (
            &*all,
            0,
            "rights eviction:unknown recovery:unknown lock",
            "+info",
        ),
        (
            &queue,
            0,
            "rights:warning eviction:unknown recovery:unknown lock",
            "+pexpireat",
        ),
        (
            least,
            0,
            "rights:warning eviction:unknown recovery:unknown lock",
            "FIFO order",
        ),
        (
            &least.replace("+del ", ""),
            69,
            "rights:failed eviction:unknown recovery:unknown",
            "DEL",
        ),
    ] {
        operator.stage.server.add_user("app", "s3cret", rights);
        let expected = format!("connection tls {verdicts}");
        let text = checked(&operator, "--prefix lock:", code, &expected);
        assert!(text.contains(part), "{text}");
        operator.stage.server.cli(&["FLUSHALL"]);
    }
    operator.stage.server.add_user("app", "other", &all);
    let text = checked(&operator, "--prefix lock:", 69, "connection:failed");
    assert!(
        text.contains("the password") && !text.contains("s3cret"),
        "{text}"
    );
}

#[test]
fn postgres_is_checked_for_its_table_its_migration_and_the_rights() {
    let mut operator = Operator::on_postgres();
    let text = checked(&operator, "", 69, "connection tls table:failed");
    assert!(text.contains("`fencelock init`"), "{text}");
    operator.sql(TABLE);
    let text = checked(
        &operator,
        "",
        0,
        "connection tls table migration:warning rights recovery lock",
    );
    assert!(text.contains("`fencelock init`"), "{text}");
    operator.sees("init", 0, &[]);
    checked(
        &operator,
        "",
        0,
        "connection tls table migration rights recovery lock",
    );

    operator.sql("CREATE USER app; GRANT SELECT ON fencelock TO app");
    operator.url = operator
        .postgres
        .as_ref()
        .unwrap()
        .url_for("app", "postgres");
    let text = checked(
        &operator,
        "",
        69,
        "connection tls table migration rights:failed recovery:unknown",
    );
    assert!(
        text.contains("GRANT INSERT, UPDATE, DELETE ON fencelock TO app"),
        "{text}"
    );
    operator.sees("status --all --key k", 0, &["free"]);
    operator.sees("run --key k -- true", 69, &["INSERT, UPDATE and DELETE"]);
    operator.sql("GRANT INSERT, UPDATE ON fencelock TO app");
    checked(
        &operator,
        "",
        0,
        "connection tls table migration rights:warning recovery lock",
    );
    operator.url += "?sslmode=require";
    checked(&operator, "", 69, "tls:failed");
}

#[test]
#[cfg(feature = "files")]
fn a_directory_is_checked() {
    let operator = Operator::on(|stage| format!("file://{}", stage.path("locks").display()));
    checked(&operator, "", 0, "directory lock");
    std::fs::remove_dir_all(operator.stage.path("locks")).unwrap();
    std::fs::write(operator.stage.path("locks"), "").unwrap();
    checked(&operator, "", 69, "directory:failed");
}

#[test]
fn each_server_of_a_quorum_is_checked() {
    let mut servers = [0, 1, 2].map(|_| RedisServer::start());
    let operator = Operator::on(|_| servers.each_ref().map(RedisServer::url).join(" "));
    let fine = "connection tls rights eviction recovery lock";
    checked(&operator, "", 0, &format!("{fine} {fine} {fine} quorum"));
    servers[1].stop();
    let text = checked(
        &operator,
        "",
        69,
        &format!("{fine} connection:failed {fine} quorum"),
    );
    assert!(
        text.contains(&format!("{}:\nfailed", servers[1].port())),
        "{text}"
    );
}

#[test]
fn a_word_in_the_address_does_not_change_the_finding() {
    for scheme in ["redis+unix://", "postgres://app@/shop?host="] {
        let operator =
            Operator::on(|stage| format!("{scheme}{}", stage.path("certificates-db").display()));
        let text = checked(&operator, "", 69, "connection:failed");
        assert!(text.contains("check that the server runs"), "{text}");
    }
}

#[test]
fn an_invalid_url_is_no_finding() {
    Operator::on(|_| "paper://".to_owned()).sees("check", 64, &["invalid URL"]);
}

mod deployments {
    use super::*;

    #[test]
    fn a_certificate_that_is_not_trusted_is_a_failure_of_tls() {
        let authority = Authority::new();
        let redis = RedisOptions::new().with_tls(authority.localhost()).start();
        let operator = Operator::on(|_| redis.url());
        checked(&operator, "", 69, "tls:failed");
        let file = operator.stage.path("authority.pem");
        std::fs::write(&file, authority.certificate()).unwrap();
        let mut check = operator.stage.tool(["check"]);
        check
            .env("LOCK_URL", redis.url())
            .env("SSL_CERT_FILE", file);
        let text = crate::common::printed(check);
        assert!(text.contains("the connection is encrypted"), "{text}");
    }
}
