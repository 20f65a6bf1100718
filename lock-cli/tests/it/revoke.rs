//! `fencelock revoke`.

use lock_testkit::server::RedisServer;

use crate::common::{Stage, Tool, code, eventually, printed};
use crate::operator::Operator;

#[test]
fn the_command_of_a_revoked_holder_ends_before_the_next_one_starts() {
    let on_postgres = Operator::on_postgres();
    on_postgres.sees("init", 0, &[]);
    for operator in [Operator::on_redis(), on_postgres] {
        let holder = operator.hold("web1", "--key k");
        let _next = operator.start("web2", "--key k");
        let token = operator.token("web1");
        operator.sees("revoke --key k --label web", 75, &["not revoked", "web1"]);
        operator.sees("revoke --key k --if-token 1", 75, &["not revoked"]);
        let words = format!("revoke --key k --label web1 --if-token {token} --no-wait");
        operator.sees(
            &words,
            0,
            &[r#"revoked "k""#, "web1", "takes its place for"],
        );
        operator.sees("status --key k", 0, &[r#"held by "(revoked) web1""#]);
        assert_eq!(holder.code(), 79);
        assert!(!operator.stage.path("web2").exists());

        let words = format!("revoke --key k --if-token {token}");
        operator.sees(&words, 0, &["have expired"]);
        assert!(!operator.sees("status --key k", 0, &[]).contains("revoked"));
        assert!(operator.token("web2") > token);
    }
}

#[test]
fn a_revoked_leader_becomes_a_candidate_again() {
    let stage = Stage::new();
    let script = "echo $FENCELOCK_TOKEN >> terms; sleep 1000";
    let words = "lead --key k --ttl 9 -- sh -c".split(' ');
    let _leader = Tool::start(stage.tool(words.chain([script])));
    stage.read("terms");
    printed(stage.tool(["revoke", "--key", "k"]));
    eventually("a second term", || stage.read("terms").lines().count() == 2);
}

#[test]
fn a_lock_without_a_holder_of_ours_is_left_alone() {
    let operator = Operator::on_redis();
    operator.sees("revoke --key k", 0, &[r#""k" was free"#]);
    assert_eq!(code(operator.stage.run("--every 1h", "true")), 0);
    operator.sees("revoke --key k", 64, &["only kept", "release --force"]);
    operator
        .stage
        .server
        .cli(&["SET", "data", "value", "EX", "600"]);
    operator.sees("revoke --key data", 64, &["cannot be revoked"]);
    assert_eq!(operator.stage.server.cli(&["GET", "data"]).text(), "value");
    assert!(!operator.sees("status --key k", 0, &[]).contains("revoked"));

    let servers = [0, 1, 2].map(|_| RedisServer::start());
    let quorum = Operator::on(|_| servers.each_ref().map(RedisServer::url).join(" "));
    quorum.sees("revoke --key k", 64, &["quorum"]);
}

#[test]
fn a_kept_permit_does_not_protect_a_live_holder() {
    let operator = Operator::on_redis();
    let options = "--key k --permits 2 --every 2d";
    operator.sees(&format!("run {options} --label done -- true"), 0, &[]);
    let live = operator.hold("live", options);
    operator.sees("revoke --key k --label done", 64, &["only kept"]);
    operator.sees("revoke --key k --label live --no-wait", 0, &["revoked"]);
    assert_eq!(live.code(), 79);
}
