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
