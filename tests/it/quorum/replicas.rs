//! Members that copy another server, and so have no vote of their own.

use lock_testkit::server::RedisReplicas;

use super::*;

fn lock_over(client: Client, urls: [String; 3]) -> DistributedLock {
    let quorum = Quorum::new(urls.map(|url| client(&url))).unwrap();
    Locks::new(quorum).with_op_timeout(10 * SECOND).lock("k")
}

fn all_of(servers: &RedisReplicas) -> [&RedisServer; 3] {
    [&servers.primary, &servers.replicas[0], &servers.replicas[1]]
}

fn assert_refused(error: &LockError) {
    let text = error.to_string();
    assert!(text.contains("is a replica"), "{text}");
    assert!(!error.is_retryable(), "{text}");
}

/// The URL of a new user who may not ask the server about itself.
fn without_info(server: &RedisServer) -> String {
    let rights = ["on", ">secret", "~*", "&*", "+@all", "-@dangerous"];
    server.cli(&[&["ACL", "SETUSER", "locks"][..], &rights].concat());
    format!("redis://locks:secret@127.0.0.1:{}", server.port())
}

#[tokio::test]
async fn a_primary_and_its_replicas_are_refused_from_the_first_use() {
    let servers = RedisReplicas::start(2);
    let all = all_of(&servers);
    for (read_only, urls) in [
        ("yes", all.map(RedisServer::url)),
        ("yes", all.map(without_info)),
        ("no", all.map(RedisServer::url)),
    ] {
        for replica in &servers.replicas {
            replica.cli(&["CONFIG", "SET", "replica-read-only", read_only]);
        }
        for client in CLIENTS {
            let lock = || lock_over(client, urls.clone());
            assert_refused(&lock().status().await.unwrap_err());
            let lock = lock();
            for _ in 0..4 {
                assert_refused(&lock.acquire().await.unwrap_err());
            }
            wait_until_released(&servers.primary, "k").await;
        }
    }
}

#[tokio::test]
async fn a_replica_counts_after_its_promotion() {
    for client in CLIENTS {
        let servers = RedisReplicas::start(2);
        let lock = lock_over(client, all_of(&servers).map(RedisServer::url));
        assert_refused(&lock.try_acquire().await.unwrap_err());
        servers.replicas[0].cli(&["REPLICAOF", "NO", "ONE"]);
        servers.replicas[0].cli(&["DEL", "k"]);
        eventually("a grant", async || lock.try_acquire().await.is_ok()).await;
    }
}

#[tokio::test]
async fn a_server_that_may_not_be_asked_counts() {
    let servers = [0, 1, 2].map(|_| RedisServer::start());
    for client in CLIENTS {
        works(&lock_over(client, servers.each_ref().map(without_info))).await;
    }
}
