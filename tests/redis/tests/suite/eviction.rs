//! Servers that may evict locks.

use crate::support::*;

#[tokio::test]
async fn a_server_says_whether_it_may_evict_locks() {
    if !has_redis_7() {
        return;
    }
    for (limit, policy, evicts) in [
        ("100mb", "noeviction", false),
        ("100mb", "allkeys-lru", true),
        ("100mb", "volatile-lru", true),
        ("100mb", "volatile-ttl", true),
        // Without a limit nothing is ever evicted.
        ("0", "allkeys-lru", false),
    ] {
        let server = server_with_eviction(limit, policy);
        for url in [server.url(), format!("{}?protocol=resp2", server.url())] {
            let backend = connected(url).await;
            let answer = backend.may_evict().await.unwrap();
            assert_eq!(answer, Some(evicts), "{limit} {policy}");
        }
    }
}

#[tokio::test]
async fn may_evict_sends_nothing_that_the_user_may_not_send() {
    if !has_redis_7() {
        return;
    }
    let server = server_with_eviction("100mb", "allkeys-lru");
    for (user, more, answer) in [("least", "", None), ("more", " +info", Some(true))] {
        server.add_user(user, "pw", &format!("{LEAST_RIGHTS}{more}"));
        let backend = connected(server.url_for(user, "pw")).await;
        assert_eq!(backend.may_evict().await.unwrap(), answer, "{user}");
    }
    assert_eq!(refusals(&server), Vec::<String>::new());
}

#[tokio::test]
async fn without_an_answer_it_is_unknown_whether_locks_may_be_evicted() {
    let server = server_with_eviction("100mb", "allkeys-lru");
    // ElastiCache Serverless rejects scripts without a key, and so do proxies that choose the
    // server by the key.
    let proxy = Proxy::start(server.port()).await;
    let refused = "-ERR Lua scripts without any input keys are not supported.\r\n";
    let scripts = proxy.on(Match::script(|keys, _| keys.is_empty())).always();
    drop(scripts.action(Action::inject(refused)));
    let native = patient(Backend::builder(server.url())).with_native_commands();
    for backend in [
        connected(proxy.url()).await,
        native.connect().await.unwrap(),
    ] {
        assert_eq!(backend.may_evict().await.unwrap(), None);
    }
    assert_eq!(calls(&server, "evalsha"), 0);
}

#[tokio::test]
async fn an_evicted_lock_is_lost_at_its_next_renewal() {
    let server = server_with_eviction("3mb", "allkeys-lru");
    let lock = renewed_often(locks(&server).await).lock("k");
    let guard = lock.acquire().await.unwrap();
    let value = "x".repeat(100_000);
    let mut n = 0;
    eventually("the lock is evicted", async || {
        for _ in 0..10 {
            n += 1;
            server.cli(&["SET", &format!("other {n}"), &value]);
        }
        !exists(&server, "k")
    })
    .await;
    assert_eq!(soon("the loss", guard.lost()).await, LossReason::Absent);
    assert!(matches!(
        guard.release().await,
        Err(LockError::Lost {
            reason: LossReason::Absent,
            ..
        })
    ));
    assert!(!exists(&server, "k"));
}
