//! Commands with several URLs.

use std::process::Command;

use lock_testkit::server::RedisServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::common::{SECOND, Stage, Tool, code, eventually, output, printed};

const FORCE: [&str; 4] = ["release", "--force", "--key", "k"];

fn on(urls: &[String], mut command: Command) -> Command {
    command.env("LOCK_URL", urls.join(" "));
    command
}

fn remaining(server: &RedisServer) -> i64 {
    server.cli(&["PTTL", "k"]).integer()
}

#[test]
fn a_forced_release_takes_the_lock_at_all_servers() {
    for is_one_down in [false, true] {
        let stage = Stage::new();
        let mut servers = [0, 1, 2].map(|_| RedisServer::start());
        let urls = servers.each_ref().map(RedisServer::url);
        assert_eq!(printed(on(&urls, stage.tool(FORCE))), "it was free\n");
        let run = stage.run("--ttl 9s --label stuck", "echo > started; sleep 1000");
        let holder = Tool::start(on(&urls, run));
        stage.read("started");
        if is_one_down {
            servers[0].stop();
        }
        let text = printed(on(&urls, stage.tool(FORCE)));
        let expected = "released; it was held by \"stuck\"";
        assert!(text.starts_with(expected), "{text}");
        assert_eq!(holder.code(), 79, "the old holder notices the loss");
        assert_eq!(code(on(&urls, stage.run("", "exit 5"))), 5);
    }
}

#[test]
fn a_forced_release_changes_nothing_without_a_majority() {
    let stage = Stage::new();
    let mut servers = [0, 1, 2].map(|_| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::url);
    servers[0].cli(&["SET", "k", "other-client"]);
    servers[1].stop();
    servers[2].stop();
    assert_eq!(code(on(&urls, stage.tool(FORCE))), 69);
    assert_eq!(remaining(&servers[0]), -1);
}

#[test]
fn a_forced_release_keeps_data_at_one_of_the_servers() {
    let stage = Stage::new();
    let servers = [0, 1, 2].map(|_| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::url);
    servers[1].cli(&["SET", "k", "[1, 2]"]);
    let refused = output(on(&urls, stage.tool(FORCE)));
    assert_eq!(refused.status.code(), Some(64), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--delete-data"));
    assert_eq!(remaining(&servers[1]), -1);
}

#[test]
fn the_status_is_an_error_if_a_server_that_is_down_decides() {
    let stage = Stage::new();
    let mut servers = [0, 1, 2].map(|_| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::url);
    servers[0].cli(&["SET", "k", "other-client"]);
    servers[1].stop();
    assert_eq!(code(on(&urls, stage.tool(["status", "--key", "k"]))), 69);
}

#[test]
fn a_far_server_gets_the_release_or_the_period_before_the_exit() {
    for options in ["", "--every 1h"] {
        let stage = Stage::new();
        let servers = [0, 1, 2].map(|_| RedisServer::start());
        let proxy = TcpProxy::start(servers[2].port());
        let mut urls = servers.each_ref().map(RedisServer::url);
        urls[2] = format!("redis://{}", proxy.address());
        let run = stage.run(options, "until test -e go; do sleep 0.02; done");
        let tool = Tool::start(on(&urls, run));
        eventually("the far server has the lock", || remaining(&servers[2]) > 0);
        proxy.set_delay(SECOND * 15 / 100);
        std::fs::write(stage.path("go"), "").unwrap();
        assert_eq!(tool.code(), 0);
        let left = remaining(&servers[2]);
        let is_right = if options.is_empty() {
            left == -2
        } else {
            left > 3_000_000
        };
        assert!(is_right, "{options:?}: {left} ms");
    }
}

/// As with TLS at a distance: connecting takes longer than a request waits for its connection.
#[test]
fn a_single_attempt_waits_for_the_connections_to_a_majority() {
    let stage = Stage::new();
    let servers = [0, 1, 2].map(|_| RedisServer::start());
    let proxies = servers.each_ref().map(|it| TcpProxy::start(it.port()));
    let set_delay = |delay| proxies.iter().for_each(|proxy| proxy.set_delay(delay));
    set_delay(2 * SECOND);
    let urls = proxies
        .each_ref()
        .map(|it| format!("redis://{}", it.address()));
    let tool = Tool::start(on(&urls, stage.run("--try", "exit 5")));
    eventually("it connects", || {
        proxies.iter().all(|it| it.round_trips() > 0)
    });
    set_delay(std::time::Duration::ZERO);
    assert_eq!(tool.code(), 5);
}

#[test]
fn a_command_on_a_quorum_does_not_inherit_the_token_of_an_outer_lock() {
    let stage = Stage::new();
    let servers = [0, 1, 2].map(|_| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::url);
    let inner = r#"$FENCELOCK run --key inner --url "$QUORUM" -- env"#;
    let mut outer = stage.run("", inner);
    outer.env("QUORUM", urls.join(" "));
    let variables = printed(outer);
    assert!(variables.contains("FENCELOCK_KEY=inner\n"));
    assert!(variables.contains("FENCELOCK_TOKENS="));
    assert!(!variables.contains("FENCELOCK_TOKEN="));
}
