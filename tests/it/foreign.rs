//! Entries of other lock libraries exclude our locks, and ours exclude theirs.
//! `deployments::interop` runs some of the libraries.

use std::assert_matches;

use crate::support::*;

/// Some libraries set no expiry by default. Our clients leave such an entry as it is.
#[tokio::test]
async fn an_entry_without_an_expiry_is_busy_until_it_is_deleted() {
    let server = RedisServer::start();
    for locks in of_both_clients(&server).await {
        server.cli(&["SET", "n", "theirs"]);
        let error = locks.lock("n").with_wait(300 * MS).acquire().await;
        let error = error.unwrap_err();
        assert_matches!(error, LockError::TimedOut { .. });
        assert_eq!(error.holder().unwrap().remaining, None);
        let held = locks.lock("n").status().await.unwrap().unwrap();
        assert_eq!((held.remaining, held.label), (None, None));
        assert_eq!(pttl(&server, "n"), -1);
        server.cli(&["DEL", "n"]);
        works(&locks.lock("n")).await;
    }
}

#[tokio::test]
async fn data_that_a_body_writes_to_the_key_of_its_lock_is_named_with_the_cure() {
    let server = RedisServer::start();
    for locks in of_both_clients(&server).await {
        let pay = async |locks: &fencelock::Locks| {
            let pay = async |_: &_| drop(server.cli(&["SET", "invoice:7", "paid"]));
            locks.try_run("invoice:7", pay).await
        };
        assert!(pay(&locks).await.unwrap_err().is_lost());
        let text = pay(&locks).await.unwrap_err().to_string();
        assert!(text.contains("a value without an expiry"), "{text}");
        assert!(text.contains("prefix"), "{text}");
        pay(&locks.with_prefix("lock:")).await.unwrap();
        server.cli(&["DEL", "invoice:7"]);
    }
}

/// Redisson's locks are hashes: an error on both sides.
#[tokio::test]
async fn redisson_and_fencelock_report_each_others_locks_as_errors() {
    let server = RedisServer::start();
    for locks in of_both_clients(&server).await {
        let field = "8743c9c0-0795-4907-87fd-6c719a6b4586:1";
        server.cli(&["HINCRBY", "n", field, "1"]);
        server.cli(&["PEXPIRE", "n", "30000"]);
        for error in [
            locks.lock("n").try_acquire().await.unwrap_err(),
            locks.lock("n").acquire().await.unwrap_err(),
            locks.lock("n").status().await.unwrap_err(),
        ] {
            let LockError::Conflict { found, .. } = &error else {
                panic!("{error}")
            };
            assert!(found.contains("hash"), "{found}");
        }
        assert_eq!(server.cli(&["HGET", "n", field]).text(), "1");
        server.cli(&["DEL", "n"]);

        let guard = locks.lock("n").acquire().await.unwrap();
        let refused = server.cli(&["HINCRBY", "n", field, "1"]);
        assert_matches!(&refused, Reply::Error(text) if text.starts_with("WRONGTYPE"));
        guard.release().await.unwrap();
    }
}

/// The libraries that no test runs: name, prefix, key of the lock `n`, and a value as they document
/// it.
fn documented() -> Vec<(&'static str, String, &'static str, Vec<u8>)> {
    let uuid = b"6f1e8c52-5b8d-4a59-9d7e-3c1a2b4d5e6f";
    let raw: Vec<u8> = (0..20).map(|n| 255 - 13 * n).collect();
    let net = b"host_8a6e0804-2bd0-4672-b79d-d97027f9071a";
    let shed_lock = prefix::shed_lock("prod");
    let added = b"ADDED:2026-01-02T03:04:05.006Z@host:6f1e8c52";
    let all: [(&str, &str, &str, &[u8]); 14] = [
        ("rslock", "", "n", &raw),
        ("redlock-rs", "", "n", &raw),
        ("redsync (Rust)", "", "n", &raw),
        ("redsync (Go)", "", "n", b"3Yk0mXy7TzK1a2b3c4d5eg=="),
        ("redislock", "", "n", b"0tJq6UVwS8mYw1xkq3ZbVgmetadata"),
        ("aioredlock", "", "n", uuid),
        ("redlock-rb", "", "n", uuid),
        ("oxcache", "", "n", uuid),
        ("DistributedLock (.NET)", "", "n", net),
        ("RedLock.net", prefix::RED_LOCK_NET, "redlock:n", uuid),
        ("distkit", prefix::DISTKIT, "distkit-locks:n", uuid),
        (
            "distributed-lock (Rust)",
            prefix::DISTRIBUTED_LOCK,
            "distributed-lock:n",
            b"4711_0_1f",
        ),
        (
            "rueidislock",
            prefix::RUEIDISLOCK,
            "rueidislock:0:n",
            b"0123456789abcdef",
        ),
        ("ShedLock", &shed_lock, "job-lock:prod:n", added),
    ];
    let all = all.map(|(name, prefix, key, value)| (name, prefix.to_owned(), key, value.to_vec()));
    all.into()
}

#[test]
fn the_guide_names_all_of_these_libraries() {
    let guide = include_str!("../../lock-redis-core/src/guide.md");
    let (_, table) = guide.split_once("| Library | Prefix |").unwrap();
    let (table, _) = table.split_once("\n\n").unwrap();
    for (library, ..) in documented() {
        let name = library.split(' ').next().unwrap();
        assert!(table.contains(name), "{library}");
    }
}

/// All of these libraries acquire by `SET NX PX`, and compare the value before they extend or
/// release.
#[tokio::test]
async fn documented_values_of_other_libraries_and_our_locks_exclude_each_other() {
    let server = RedisServer::start();
    let clients = of_both_clients(&server).await;
    let with = |locks| documented().into_iter().map(move |one| (one, locks));
    for ((library, prefix, key, value), locks) in clients.iter().flat_map(with) {
        let locks = locks.clone().with_prefix(prefix);
        let lock = locks.lock("n");
        assert_eq!(lock.key().as_str(), key, "{library}");
        let take: [&[u8]; 6] = [b"SET", key.as_bytes(), &value, b"NX", b"PX", b"30000"];
        assert_eq!(server.cli_bytes(&take).text(), "OK", "{library}");
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.is_busy(), "{library}: {error}");
        let holder = error.holder().unwrap();
        assert_eq!(holder.label, None, "{library}");
        assert!(holder.remaining.is_some(), "{library}");
        assert_eq!(server.cli(&["GET", key]), Reply::Bulk(value.clone()));
        server.cli(&["DEL", key]);

        let guard = locks.lock("n").acquire().await.unwrap();
        let entry = server.cli(&["GET", key]);
        assert_eq!(server.cli_bytes(&take), Reply::Nil, "{library}");
        for then in ["'DEL', KEYS[1]", "'PEXPIRE', KEYS[1], 1"] {
            let script = format!(
                "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call({then}) end return 0"
            );
            let compare: [&[u8]; 5] = [b"EVAL", script.as_bytes(), b"1", key.as_bytes(), &value];
            assert_eq!(server.cli_bytes(&compare).integer(), 0, "{library}");
        }
        assert_eq!(server.cli(&["GET", key]), entry, "{library}");
        guard.release().await.unwrap();
    }
}
