//! Listing locks.

use lock_core::ForceRelease;

use crate::support::listing::list;
use crate::support::*;

#[tokio::test]
async fn held_locks_are_listed_with_their_tokens_and_nothing_else_is() {
    let (server, operator) = server_and_client().await;
    let locks = locks(&server).await;
    let mut expected = Vec::new();
    // The name of a fencing counter depends on the prefix, and on braces in the key.
    for (prefix, name) in [
        ("", "a"),
        ("shop:", "order:7"),
        ("shop:", "order:{8}"),
        ("{tag}:", "x"),
        ("", "{odd"),
    ] {
        let lock = locks.clone().with_prefix(prefix).lock(name);
        let guard = lock.try_acquire().await.unwrap();
        expected.push((format!("{prefix}{name}"), guard));
    }
    works(&locks.lock("released")).await;
    server.cli(&["SET", "shop:text", "x"]);
    server.cli(&["HSET", "shop:hash", "a", "b"]);
    server.cli(&["SET", "shop:long", &"a".repeat(10_000)]);
    server.cli_bytes(&[b"SET", b"shop:\xff", &[b'a'; 32]]);
    // More keys than one step looks at.
    let filling = "for i = 1, 5000 do redis.call('SET', 'x' .. i, i) end";
    server.cli(&["EVAL", filling, "0"]);
    expected.sort_by(|one, other| one.0.cmp(&other.0));
    for prefix in ["", "shop:", "shop:order:", "shop:order:7", "none"] {
        let listed = list(&operator, prefix).await;
        let expected = expected.iter().filter(|(key, _)| key.starts_with(prefix));
        let expected: Vec<_> = expected.collect();
        assert_eq!(listed.len(), expected.len(), "{prefix}: {listed:?}");
        for ((key, last), (expected, guard)) in listed.iter().zip(expected) {
            assert_eq!(key, expected);
            assert!(*last >= Some(token(guard)), "{key}: {last:?}");
        }
    }
    assert_eq!(operator.list("shop:", 1).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_user_with_few_rights_lists_its_own_locks() {
    let server = RedisServer::start();
    let locks = locks(&server).await;
    let _other = locks.lock("other").try_acquire().await.unwrap();
    let lock = locks.with_prefix("lock:").lock("a");
    let guard = lock.try_acquire().await.unwrap();
    server.add_user("few", "pw", LEAST_RIGHTS);
    let operator = connected(server.url_for("few", "pw")).await;
    let error = operator.list("", 10).await.unwrap_err().to_string();
    assert!(error.to_lowercase().contains("scan"), "{error}");
    server.add_user("few", "pw", &format!("{LEAST_RIGHTS} +scan"));
    for queue in [
        "lock:{lock:a}:fencelock:queue",
        "lock:{b}:fencelock:tag:queue",
    ] {
        server.cli(&["ZADD", queue, "1", "x"]);
    }
    for prefix in ["", "lock:"] {
        let listed = list(&operator, prefix).await;
        assert_eq!(listed.len(), 1, "{listed:?}");
        assert!(listed[0].1 >= Some(token(&guard)));
    }
    let refused = all_refusals(&server);
    assert!(!refused.contains(&"zscore".to_owned()), "{refused:?}");
}

#[tokio::test]
async fn a_lock_that_only_ends_like_a_wait_queue_is_listed() {
    let (server, backend) = server_and_client().await;
    let lock = locks(&server).await.lock("job:fencelock:queue");
    let _guard = lock.try_acquire().await.unwrap();
    assert_eq!(list(&backend, "").await.len(), 1);
}

/// Runs the Lua `statement` for each `i` from 1 to `count`.
fn fill(server: &RedisServer, count: u32, statement: &str) {
    let script = format!("for i = 1, {count} do {statement} end");
    server.cli(&["EVAL", &script, "0"]);
}

const RELEASED: &str = "redis.call('SET', 'shop:{shop:old:' .. i .. '}:fencelock:fence', i)";

/// Holds an exclusive and a shared lock under the prefix `shop:`.
async fn hold_two(server: &RedisServer) -> [LockGuard; 2] {
    let locks = locks(server).await.with_prefix("shop:");
    let writer = locks.lock("a").acquire().await.unwrap();
    [writer, locks.lock("b").shared().acquire().await.unwrap()]
}

/// The number of commands with these names that the server has run.
fn total(server: &RedisServer, commands: &[&str]) -> u64 {
    commands.iter().map(|command| calls(server, command)).sum()
}

#[tokio::test]
async fn a_list_without_a_prefix_walks_once_and_leaves_a_cache_idle() {
    let (server, operator) = server_and_client().await;
    let _guards = hold_two(&server).await;
    fill(&server, 10_000, "redis.call('SET', 'page:' .. i, i)");
    server.cli(&["ZADD", "scores", "1", "x"]);
    server.cli(&["HSET", "user", "a", "b"]);
    // `RESTORE` sets an idle time, so the test need not wait.
    let foreign = ["page:1", "scores", "user"];
    for key in foreign {
        let age = "redis.call('RESTORE', KEYS[1], 0, redis.call('DUMP', KEYS[1]), 'REPLACE', \
                   'IDLETIME', 5000)";
        server.cli(&["EVAL", age, "1", key]);
    }
    server.cli(&["CONFIG", "RESETSTAT"]);

    let listed = operator.list("", 10).await.unwrap();
    let listed: Vec<_> = listed
        .iter()
        .map(|(key, _)| (key.prefix(), key.name()))
        .collect();
    assert_eq!(listed, [("shop:", "a"), ("shop:", "b")]);
    for key in foreign {
        let idle = server.cli(&["OBJECT", "IDLETIME", key]).integer();
        assert!(idle >= 4000, "{key} was read: idle for {idle} s");
    }
    assert!(calls(&server, "scan") <= 12);
    assert!(total(&server, &["exists", "type", "getrange", "zscore"]) <= 20);
}

#[tokio::test]
async fn counters_of_released_locks_share_requests() {
    let (server, operator) = server_and_client().await;
    let _guards = hold_two(&server).await;
    fill(&server, 10_000, RELEASED);
    for prefix in ["", "shop:"] {
        server.cli(&["CONFIG", "RESETSTAT"]);
        assert_eq!(list(&operator, prefix).await.len(), 2);
        let requests = total(&server, &["scan", "exists", "type", "getrange", "zscore"]);
        assert!(requests <= 200, "{prefix:?}: {requests} requests");
    }
}

#[tokio::test]
async fn locks_are_found_among_released_ones_without_the_permission_exists() {
    let server = RedisServer::start();
    let _guards = hold_two(&server).await;
    fill(&server, 3000, RELEASED);
    server.add_user("few", "pw", "~* &* +@all -exists");
    let operator = connected(server.url_for("few", "pw")).await;
    assert_eq!(list(&operator, "").await.len(), 2);
}

#[tokio::test]
async fn a_lock_without_a_counter_is_listed_only_under_a_prefix() {
    let (server, operator) = server_and_client().await;
    let _guards = hold_two(&server).await;
    for name in ["a", "b"] {
        let counter = format!("shop:{{shop:{name}}}:fencelock:fence");
        assert_eq!(server.cli(&["DEL", &counter]).integer(), 1);
    }
    let expected = [("shop:a".to_owned(), None), ("shop:b".to_owned(), None)];
    assert_eq!(list(&operator, "shop:").await, expected);
    assert_eq!(list(&operator, "").await, []);
}
