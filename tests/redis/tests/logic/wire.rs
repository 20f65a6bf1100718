//! Keys, values and commands, as the server sees them.

use futures_util::future::join_all;

use crate::logic::batches::send_batches;
use crate::support::*;

#[tokio::test]
async fn an_entry_is_its_owner_and_expires_with_the_ttl() {
    let (server, backend) = server_and_client().await;
    let (key, mine) = (LockKey::with_prefix("shop:", "order:7").unwrap(), owner());
    let expires = || {
        let left = pttl(&server, "shop:order:7");
        assert!(0 < left && left <= 60_000, "{left}");
    };
    take(&backend, &key, &mine).await;
    expires();
    let value = server.cli(&["GET", "shop:order:7"]).text();
    assert_eq!(value, mine.expose());
    let (random, label) = value.split_once(':').unwrap();
    let is_hex = |digit: u8| digit.is_ascii_digit() || (b'a'..=b'f').contains(&digit);
    assert_eq!((random.len(), label), (32, "tester"));
    assert!(random.bytes().all(is_hex), "{random}");
    // A renewal restores a missing expiry.
    server.cli(&["PERSIST", "shop:order:7"]);
    still_held(renew(&backend, &key, &mine, TTL, Renew::AtLeast).await);
    expires();
    still_held(backend.release(&key, &mine).await);
    assert!(!exists(&server, "shop:order:7"));
}

/// The entry may last longer than the holder asked for, for example because the server's clock was
/// set back.
#[tokio::test]
async fn a_holder_trusts_a_longer_entry_only_for_its_ttl() {
    let server = RedisServer::start();
    let lock = renewed_often(locks(&server).await).lock("k");
    let guard = lock.acquire().await.unwrap();
    let hour = "3600000";
    assert_eq!(server.cli(&["PEXPIRE", "k", hour]).integer(), 1);
    is_renewed(&guard).await;
    assert!(guard.remaining() <= LASTING, "{:?}", guard.remaining());
    // The next holder does not wait for an hour.
    guard.release().await.unwrap();
    works(&lock).await;
}

/// The response to a ticket names the reason, also where nothing is known of the new holder: no
/// label, no ttl, no token.
#[tokio::test]
async fn resuming_a_ticket_distinguishes_a_foreign_value_from_a_missing_one() {
    let server = RedisServer::start();
    let locks = locks(&server).await;
    let guard = locks.lock("k").with_ttl(LASTING).acquire().await.unwrap();
    let ticket = guard.into_ticket().await.unwrap();
    for (command, expected) in [
        (&["SET", "k", "foreign"][..], LossReason::Taken),
        (&["DEL", "k"], LossReason::Absent),
    ] {
        server.cli(command);
        match locks.resume(&ticket).await {
            Err(LockError::Lost { reason, .. }) => assert_eq!(reason, expected),
            other => panic!("{other:?}"),
        }
    }
}

/// How many scripts the server ran by their digest, and how many by their source.
fn scripts(server: &RedisServer) -> (u64, u64) {
    (calls(server, "evalsha"), calls(server, "eval"))
}

#[tokio::test]
async fn one_attempt_is_one_command_and_so_is_a_release() {
    let (server, backend) = server_and_client().await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    backend.release(&key, &mine).await.unwrap();
    backend.inspect(&key).await.unwrap();
    assert_eq!(scripts(&server), (3, 4), "cold, with the inspection");
    server.cli(&["CONFIG", "RESETSTAT"]);
    for _ in 0..10 {
        take(&backend, &key, &mine).await;
        busy(attempt(&backend, &key, &owner()).await);
        backend.release(&key, &mine).await.unwrap();
    }
    assert_eq!(scripts(&server), (30, 0), "warm");
    assert_eq!(calls(&server, "script|load"), 0);
}

#[tokio::test]
async fn a_thousand_renewals_are_five_commands() {
    let (server, backend) = server_and_client().await;
    let (mine, keys) = (owner(), (0..1000).map(|n| key(&format!("k{n}"))));
    let keys: Vec<_> = keys.collect();
    let renewal = |key| RenewRequest::new(key, &mine, TTL, Renew::AtLeast);
    let renewals: Vec<_> = keys.iter().map(renewal).collect();
    let entries = keys.iter().flat_map(|key| [key.as_str(), mine.expose()]);
    server.cli(&["MSET"].into_iter().chain(entries).collect::<Vec<_>>());
    // Now the server knows the script.
    backend.renew(&renewals[..1]).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    assert_eq!(backend.renew(&renewals).await.len(), 1000);
    assert_eq!(scripts(&server), (5, 0));
}

#[tokio::test]
async fn renewals_of_one_command_keep_their_own_terms() {
    let (server, with_counters) = server_and_client().await;
    let without_counters = with_counters.clone().without_server_clock();
    let (mine, keys) = (owner(), ["a", "b", "c"].map(key));
    let hour = 3600 * SECOND;
    let (longer, shorter) = ((4 * hour, Renew::AtLeast), (hour, Renew::Exactly));
    let mixed = [shorter, longer, (hour, Renew::AtLeast)];
    for (backend, terms, hours) in [
        (&with_counters, [longer; 3], [4, 4, 4]),
        (&with_counters, mixed, [1, 4, 2]),
        (&without_counters, [shorter; 3], [1, 1, 1]),
        (&without_counters, mixed, [1, 4, 2]),
    ] {
        for key in &keys {
            server.cli(&["SET", key.as_str(), mine.expose(), "EX", "7200"]);
        }
        let renewals = keys.iter().zip(terms);
        let renewals = renewals.map(|(key, (ttl, how))| RenewRequest::new(key, &mine, ttl, how));
        backend.renew(&renewals.collect::<Vec<_>>()).await;
        let left = |key: &LockKey| pttl(&server, key.as_str()).unsigned_abs();
        let left = keys.each_ref().map(|key| left(key).div_ceil(3_600_000));
        assert_eq!(left, hours);
    }
}

#[tokio::test]
async fn a_key_of_another_type_is_a_conflict_and_left_alone() {
    let (server, backend) = server_and_client().await;
    let (key, mine, other) = (key("k"), owner(), owner());
    let hand_over = AcquireRequest::new(&key, &mine, TTL).with_from(Some(&other));
    for (command, what) in [
        (["HSET", "k", "a", "b"].as_slice(), "a hash"),
        (&["RPUSH", "k", "a"], "a list"),
        (&["SADD", "k", "a"], "a set"),
        (&["XADD", "k", "*", "a", "b"], "a stream"),
        (&["ZADD", "k", "1", "a", "1e15", "b"], "a zset"),
    ] {
        server.cli(&["DEL", "k"]);
        server.cli(command);
        let before = server.cli(&["DUMP", "k"]);
        let handed_over = backend.try_acquire(hand_over).await;
        let mut errors = errors_of_all_calls(&backend, &key, &mine).await;
        errors.push(handed_over.unwrap_err());
        for error in errors {
            assert_eq!(error.kind(), BackendErrorKind::Conflict, "{error}");
            assert_eq!(error.to_string(), what);
        }
        assert_eq!(server.cli(&["DUMP", "k"]), before);
        assert_eq!(server.cli(&["TTL", "k"]).integer(), -1);
    }
}

#[tokio::test]
async fn a_foreign_value_is_busy_and_is_not_sent_to_the_client() {
    let (server, backend) = server_and_client().await;
    let (key, mine) = (key("k"), owner());
    let huge = vec![b'x'; 10 << 20];
    let long_label = format!("{}:{}", "0".repeat(32), "x".repeat(129));
    for value in [
        b"a token of redis-py".as_slice(),
        b"",
        b"\xff\xfe\0\x80",
        &huge,
        long_label.as_bytes(),
    ] {
        server.cli_bytes(&[b"SET", b"k", value]);
        server.cli(&["CONFIG", "RESETSTAT"]);
        let holder = busy(attempt(&backend, &key, &mine).await).holder;
        assert_eq!((holder.label.as_deref(), holder.remaining), (None, None));
        assert_eq!(backend.inspect(&key).await.unwrap(), Some(holder));
        let renewed = renew(&backend, &key, &mine, TTL, Renew::AtLeast).await;
        assert_eq!(renewed.unwrap(), Ownership::Taken);
        let released = backend.release(&key, &mine).await;
        assert_eq!(released.unwrap(), Ownership::Taken);
        let stats = server.cli(&["INFO", "stats"]).text();
        let (_, sent) = stats.split_once("total_net_output_bytes:").unwrap();
        let sent: u64 = sent.lines().next().unwrap().parse().unwrap();
        assert!(sent < 20_000, "the value was transferred");
        assert_eq!(server.cli(&["GET", "k"]), Reply::Bulk(value.to_vec()));
        assert_eq!(pttl(&server, "k"), -1);
    }
}

/// Also as a plain command, and in a batch.
#[tokio::test]
async fn a_prefix_with_half_a_hash_tag_is_refused_before_anything_is_sent() {
    let (server, backend) = server_and_client().await;
    let (split, mine) = (LockKey::with_prefix("p{", "x").unwrap(), owner());
    for _ in 0..2 {
        let plain = AcquireRequest::new(&split, &mine, TTL).with_tokens(0);
        let together = [(); 3].map(|()| attempt(&backend, &split, &mine));
        let mut answers = join_all(together).await;
        answers.push(backend.try_acquire(plain).await);
        for error in answers.into_iter().map(Result::unwrap_err) {
            assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
        }
        send_batches(&backend, &["1", "2", "3"].map(key)).await;
    }
    assert!(entries(&server).is_empty());
}

#[tokio::test]
async fn databases_of_one_server_are_independent() {
    let (server, zero) = server_and_client().await;
    let (key, mine, theirs) = (key("k"), owner(), owner());
    for protocol in ["resp2", "resp3"] {
        let three = connected(format!("{}/3?protocol={protocol}", server.url())).await;
        take(&zero, &key, &mine).await;
        let mut wakeup = subscribe(&three, &key).await;
        take(&three, &key, &theirs).await;
        assert_eq!(three.release(&key, &mine).await.unwrap(), Ownership::Taken);
        still_held(zero.release(&key, &mine).await);
        still_held(three.release(&key, &theirs).await);
        soon("a wake-up", wakeup.notified()).await;
    }
}
