//! The counter of fencing tokens: it keeps every digit, and no lock is granted without it.

use crate::support::*;

const COUNTER: &str = "{k}:fencelock:fence";

const HOUR: Duration = Duration::from_secs(60 * 60);

#[tokio::test]
async fn a_counter_ahead_of_the_clock_stays_exact() {
    let (server, backend) = server_and_client().await;
    let (key, mine) = (key("k"), owner());
    for last in [8_999_999_999_999_999_u64, 9_007_199_254_740_927] {
        server.cli(&["SET", COUNTER, &last.to_string()]);
        let request = AcquireRequest::new(&key, &mine, TTL).with_tokens(64);
        let tokens = granted(backend.try_acquire(request).await);
        let (first, newest) = (tokens.first().get(), tokens.last().get());
        assert_eq!((first, newest), (last + 1, last + 64));
        assert_eq!(granted(backend.try_acquire(request).await), tokens);
        let holder = busy(attempt(&backend, &key, &owner()).await).holder;
        assert_eq!(holder.fencing, Some(tokens.last()));
        assert_eq!(server.cli(&["GET", COUNTER]).text(), newest.to_string());
        backend.release(&key, &mine).await.unwrap();
    }
}

#[tokio::test]
async fn a_repeated_attempt_gets_the_same_token_or_an_error() {
    let (server, backend) = server_and_client().await;
    let (key, mine) = (key("k"), owner());
    let tokens = take(&backend, &key, &mine).await;
    let before = server.cli(&["GET", COUNTER]);
    assert_eq!(take(&backend, &key, &mine).await, tokens);
    assert_eq!(server.cli(&["GET", COUNTER]), before);
    server.cli(&["DEL", COUNTER]);
    let error = attempt(&backend, &key, &mine).await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
}

#[tokio::test]
async fn a_counter_outlasts_its_lock() {
    let (server, default) = server_and_client().await;
    let longer = default.clone().with_counter_lifetime(HOUR);
    let (key, mine) = (key("k"), owner());
    let stays = |expected: Duration| {
        let left = Duration::from_millis(pttl(&server, COUNTER).try_into().unwrap());
        assert!(expected - TTL < left && left <= expected, "{left:?}");
    };
    for (backend, lifetime) in [(default, HOUR / 4), (longer, HOUR)] {
        for ttl in [TTL, 24 * HOUR] {
            let request = AcquireRequest::new(&key, &mine, ttl);
            granted(backend.try_acquire(request).await);
            stays(ttl + lifetime);
            // The lock is held for longer.
            server.cli(&["PEXPIRE", COUNTER, "60000"]);
            still_held(renew(&backend, &key, &mine, ttl, Renew::AtLeast).await);
            stays(ttl + lifetime);
            // A renewal does not shorten it.
            still_held(renew(&backend, &key, &mine, SECOND, Renew::Exactly).await);
            stays(ttl + lifetime);
            backend.release(&key, &mine).await.unwrap();
        }
        // `keep_for` keeps a lock for longer than any ttl.
        let month = 30 * 24 * HOUR;
        take(&backend, &key, &mine).await;
        still_held(renew(&backend, &key, &mine, month, Renew::Exactly).await);
        stays(month + lifetime);
        backend.release(&key, &mine).await.unwrap();
    }
}

#[tokio::test]
async fn a_counter_can_have_any_lifetime() {
    let (_server, backend) = server_and_client().await;
    let (key, mut newest) = (key("k"), None);
    for lifetime in [Duration::MAX, Duration::ZERO] {
        let backend = backend.clone().with_counter_lifetime(lifetime);
        // The first attempt of a client sends other arguments than later ones.
        for _ in 0..2 {
            let mine = owner();
            let tokens = take(&backend, &key, &mine).await;
            assert!(Some(tokens.first()) > newest, "{newest:?}, then {tokens:?}");
            newest = Some(tokens.last());
            still_held(renew(&backend, &key, &mine, TTL, Renew::Exactly).await);
            assert_eq!(take(&backend, &key, &mine).await, tokens);
            backend.release(&key, &mine).await.unwrap();
        }
    }
}

/// A process that counts without the clock goes on with the counter of another one, and keeps it.
#[tokio::test]
async fn tokens_grow_when_the_server_no_longer_allows_its_clock() {
    let (server, backend) = server_and_client().await;
    let (key, mine) = (key("k"), owner());
    let by_the_clock = take(&backend, &key, &mine).await.last();
    backend.release(&key, &mine).await.unwrap();
    let counted = take(&backend.without_server_clock(), &key, &mine).await;
    assert_eq!(counted.first().get(), by_the_clock.get() + 1);
    assert_eq!(pttl(&server, COUNTER), -1, "it stays");
}

/// The clock was set back, or another server has taken over.
#[tokio::test]
async fn a_counter_ahead_of_the_clock_stays_until_the_clock_has_passed_it() {
    let (server, backend) = server_and_client().await;
    let now = server.cli(&["TIME"]).array()[0].text();
    let ahead: u64 = now.parse::<u64>().unwrap() + 2 * HOUR.as_secs();
    server.cli(&["SET", COUNTER, &format!("{ahead}000000"), "PX", "60000"]);
    let tokens = take(&backend, &key("k"), &owner()).await;
    assert_eq!(tokens.first().get(), ahead * 1_000_000 + 1);
    assert!(pttl(&server, COUNTER) > 2 * 3_600_000);
}

#[tokio::test]
async fn a_counter_that_cannot_count_is_an_error_and_leaves_no_lock() {
    let (server, backend) = server_and_client().await;
    let (key, mine, heir) = (key("k"), owner(), owner());
    // Later attempts of a client run less of the script than the first.
    take(&backend, &key, &mine).await;
    still_held(backend.release(&key, &mine).await);
    for (bad, what) in [
        (["SET", COUNTER, "garbage"].as_slice(), "number"),
        (&["SET", COUNTER, ""], "number"),
        (&["SET", COUNTER, "-5"], "number"),
        (&["SET", COUNTER, "1e15"], "number"),
        (&["SET", COUNTER, "99999999999999999999"], "number"),
        (&["SET", COUNTER, "9007199254740992"], "2^53"),
        (&["RPUSH", COUNTER, "1"], "list"),
        (&["HSET", COUNTER, "1", "2"], "hash"),
    ] {
        server.cli(bad);
        let before = server.cli(&["DUMP", COUNTER]);
        let error = attempt(&backend, &key, &mine).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, what);
        assert!(error.to_string().contains(COUNTER), "{error}");
        assert!(!exists(&server, "k"), "{bad:?} left a lock");

        // A lock that stands is still busy, renewed, released; and not handed over.
        server.cli(&["SET", "k", mine.expose(), "PX", "30000"]);
        let holder = busy(attempt(&backend, &key, &heir).await).holder;
        assert_eq!(holder.fencing, None);
        assert!(backend.inspect(&key).await.unwrap().is_some());
        let hand_over = AcquireRequest::new(&key, &heir, TTL).with_from(Some(&mine));
        let error = backend.try_acquire(hand_over).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        assert_eq!(server.cli(&["GET", "k"]).text(), mine.expose());
        still_held(renew(&backend, &key, &mine, TTL, Renew::Exactly).await);
        still_held(backend.release(&key, &mine).await);
        assert_eq!(server.cli(&["DUMP", COUNTER]), before);
        assert_ne!(server.cli(&["DEL", COUNTER]), Reply::Integer(0));
    }
    // The next numbers would be inexact.
    for last in ["9007199254740928", "9007199254740991"] {
        server.cli(&["SET", COUNTER, last]);
        let error = attempt(&backend, &key, &mine).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, "2^53");
        assert!(!exists(&server, "k"));
    }
}

#[tokio::test]
async fn without_memory_nothing_is_taken_and_everything_is_given_back() {
    let (server, backend) = server_and_client().await;
    let (held, free, mine) = (key("held"), key("free"), owner());
    let tokens = take(&backend, &held, &mine).await;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    for _ in 0..2 {
        let error = attempt(&backend, &free, &mine).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "OOM");
        server.cli(&["SCRIPT", "FLUSH"]);
    }
    let hand_over = owner();
    let request = AcquireRequest::new(&held, &hand_over, TTL).with_from(Some(&mine));
    let error = backend.try_acquire(request).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    assert_eq!(server.cli(&["KEYS", "*free*"]), Reply::Array(vec![]));
    // What was taken before is known as such, also to a copy of the request that took it.
    assert_eq!(take(&backend, &held, &mine).await, tokens);
    busy(attempt(&backend, &held, &owner()).await);
    still_held(renew(&backend, &held, &mine, 2 * TTL, Renew::AtLeast).await);
    assert!(pttl(&server, "held") > 60_000);
    still_held(backend.release(&held, &mine).await);
    assert!(!exists(&server, "held"));
}
