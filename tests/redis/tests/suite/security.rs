//! Credentials and permissions; and that no error and no `Debug` output shows a secret.

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::support::*;

const SECRET: &str = "very-secret";

#[tokio::test]
async fn wrong_credentials_are_permanent_and_never_printed() {
    let server = RedisOptions::new().with_password(SECRET).start();
    let host = format!("127.0.0.1:{}", server.port());
    for url in [
        format!("redis://:{SECRET}-not@{host}"),
        format!("redis://{SECRET}:{SECRET}@{host}"),
        format!("redis://:{SECRET}-not@{host}?protocol=resp2"),
        format!("redis://:{SECRET}-not@{host}?protocol=resp3"),
        format!("redis://{host}"),
    ] {
        let error = unpaused(Backend::builder(url)).connect().await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, "credentials");
        assert!(!printed(&error).contains(SECRET), "{error:?}");
    }
    // Without a password, a RESP2 client may send nothing before the first call.
    let builder = Backend::builder(format!("redis://{host}?protocol=resp2"));
    let error = match unpaused(builder).connect().await {
        Ok(backend) => attempt(&backend, &key("k"), &owner()).await.unwrap_err(),
        Err(error) => error,
    };
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");

    let backend = connected(server.url()).await;
    take(&backend, &key("k"), &owner()).await;
    let builder = Backend::builder(server.url());
    let shown = format!("{backend:?} {:?} {builder:?}", backend.wakeups());
    assert!(shown.contains(&host) && !shown.contains(SECRET), "{shown}");
}

#[tokio::test]
async fn names_and_passwords_may_have_any_characters() {
    let (user, password) = ("us\u{e9}r", "a b\"c'd\\e%f{g}\u{2603}@:/?#\u{b}\t");
    let server = RedisServer::start();
    server.add_user(user, password, "~* &* +@all");
    let [user, password] = [user, password].map(|text| {
        let escaped = text.bytes().map(|byte| format!("%{byte:02x}"));
        escaped.collect::<String>()
    });
    for (protocol, expected) in [("", 3), ("?protocol=resp2", 2), ("?protocol=resp3", 3)] {
        let url = server.url_for(&user, &password);
        let backend = connected(format!("{url}{protocol}")).await;
        round_trip(&backend).await;
        subscribe(&backend, &key("k")).await;
        let clients = server.cli(&["CLIENT", "LIST"]).text();
        // Older servers do not show the protocol.
        if !server.is_before_redis_7() {
            assert!(clients.contains(&format!("resp={expected}")), "{clients}");
        }
    }
}

#[tokio::test]
async fn urls_of_valkey_and_of_unix_sockets_have_the_same_parts() {
    let server = RedisOptions::new().with_unix_socket().start();
    server.add_user("us!er", "p&w", "~* &* +@all");
    let address = format!("127.0.0.1:{}", server.port());
    let socket = server.unix_socket().display().to_string();
    let urls = ["redis", "valkey"].map(|scheme| format!("{scheme}://us%21er:p%26w@{address}/3"));
    let sockets = ["unix", "redis+unix", "valkey+unix"];
    let sockets = sockets.map(|scheme| format!("{scheme}://{socket}?db=3&user=us%21er&pass=p%26w"));
    for url in urls.iter().chain(&sockets) {
        let backend = connected(url).await;
        let (key, mine) = (key("k"), owner());
        let mut wakeup = subscribe(&backend, &key).await;
        take(&backend, &key, &mine).await;
        let clients = server.cli(&["CLIENT", "LIST"]).text();
        let ours = clients.lines().find(|one| one.contains("cmd=eval"));
        let ours = ours.unwrap();
        assert!(ours.contains("db=3"), "{url}: {ours}");
        assert!(ours.contains("user=us!er"), "{url}: {ours}");
        still_held(backend.release(&key, &mine).await);
        soon("a wake-up", wakeup.notified()).await;
        drop(backend);
        eventually("its connection is closed", async || {
            let clients = server.cli(&["CLIENT", "LIST"]).text();
            !clients.contains("cmd=eval")
        })
        .await;
    }
    for (query, kind) in [
        ("user=us%21er", BackendErrorKind::Permanent),
        ("db=99", BackendErrorKind::Permanent),
        ("db=x", BackendErrorKind::Invalid),
    ] {
        let url = format!("unix://{socket}?{query}&pass={SECRET}");
        let error = unpaused(Backend::builder(url)).connect().await.unwrap_err();
        assert_eq!(error.kind(), kind, "{query}: {error}");
        assert!(!printed(&error).contains(SECRET), "{error:?}");
    }
}

/// The server refuses the connection, is silent, speaks another protocol, or refuses the password.
#[tokio::test]
async fn no_error_and_no_settings_show_a_password() {
    let server = RedisOptions::new().with_password("pw").start();
    let host = format!("127.0.0.1:{}", server.port());
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mute = silent.local_addr().unwrap().to_string();
    let babbler = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let odd = babbler.local_addr().unwrap().to_string();
    let mut babbling = JoinSet::new();
    babbling.spawn(async move {
        while let Ok((mut client, _)) = babbler.accept().await {
            let _ = client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let socket = absent_socket().display().to_string();
    let mut builders = Vec::new();
    for address in [&closed(), &host, &mute, &odd] {
        for url in [
            format!("redis://:{SECRET}@{address}"),
            format!("redis://user:{SECRET}@{address}/9"),
            format!("valkey://user:{SECRET}@{address}?protocol=resp2"),
            format!("rediss://user:{SECRET}@{address}"),
        ] {
            let primary = format!("redis://:{SECRET}@primary");
            builders.push(Backend::builder(&url));
            builders.push(Backend::builder(&url).with_native_commands());
            builders.push(Backend::sentinel([&url], primary));
            builders.push(Backend::sentinel([format!("redis://{}", closed())], &url));
            builders.push(Backend::cluster([&url]));
        }
    }
    for odd in [
        format!("redis://:{SECRET}@127.0.0.1:x"),
        format!("http://:{SECRET}@{host}"),
        SECRET.to_owned(),
        format!("redis://{host}?protocol={SECRET}"),
        format!("unix://{socket}?pass={SECRET}"),
        format!("unix://{socket}?pass={SECRET}&db={SECRET}"),
    ] {
        builders.push(Backend::builder(&odd));
        builders.push(Backend::sentinel([&odd], "x"));
        builders.push(Backend::cluster([&odd]));
    }
    let attempts = builders.into_iter().map(|builder| async move {
        let builder = builder.with_connect_timeout(300 * MS);
        let builder = builder.with_response_timeout(300 * MS);
        let shown = format!("{builder:?} {builder:#?}");
        assert!(!shown.contains(SECRET), "{shown}");
        let used = async {
            let backend = builder.connect().await?;
            let shown = format!("{backend:?} {backend:#?} {:?}", backend.wakeups());
            assert!(!shown.contains(SECRET), "{shown}");
            attempt(&backend, &key("k"), &owner()).await
        };
        let error = soon("a refusal", used).await.unwrap_err();
        assert!(!printed(&error).contains(SECRET), "{error:?}");
    });
    futures_util::future::join_all(attempts).await;
}

/// The server is down, or has another type at the key.
#[tokio::test]
async fn no_error_of_a_call_shows_a_password_or_an_owner() {
    let mut server = RedisOptions::new().with_password(SECRET).start();
    let builder = unpaused(Backend::builder(server.url()));
    let backend = builder.connect().await.unwrap();
    let (lock, mine) = (key("k"), owner());
    take(&backend, &lock, &mine).await;
    let failing = async |after: &str| {
        let mut errors = errors_of_all_calls(&backend, &lock, &mine).await;
        let fresh = key(&format!("fresh {after}"));
        let wakeups = backend.wakeups().unwrap();
        errors.extend(wakeups.subscribe(&fresh, None).await.err());
        for error in errors {
            let shown = printed(&error);
            assert!(!shown.contains(SECRET), "{after}: {shown}");
            assert!(!shown.contains(&mine.expose()[..32]), "{after}: {shown}");
        }
    };
    server.cli(&["DEL", "k"]);
    server.cli(&["HSET", "k", "a", "b"]);
    failing("another type").await;
    server.stop();
    failing("it has gone").await;
}

/// A rejection may come at any time between the other responses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_channel_does_not_affect_other_subscriptions() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", "~* +@all resetchannels &lock:*");
    let url = server.url_for("locks", "pw");
    for url in [url.clone(), format!("{url}?protocol=resp2")] {
        let backend = connected(url).await;
        let wakeups = backend.wakeups().unwrap();
        for n in 0..300 {
            let name = n.to_string();
            let (ours, theirs) = (prefixed(&name), key(&name));
            let (heard, refused) = tokio::join!(
                wakeups.subscribe(&ours, None),
                wakeups.subscribe(&theirs, None)
            );
            let error = refused.unwrap_err();
            assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
            let mut heard = heard.unwrap();
            if n % 30 == 0 {
                let mine = owner();
                take(&backend, &ours, &mine).await;
                backend.release(&ours, &mine).await.unwrap();
                soon("a wake-up", heard.notified()).await;
            }
        }
    }
}

#[tokio::test]
async fn the_documented_rights_are_sufficient() {
    let server = RedisServer::start();
    // An older server tells only by a rejection that the user may not use the queue.
    let expected = Vec::from_iter(server.is_before_redis_7().then_some("zadd"));
    // With the optional permissions too, the server rejects nothing else.
    server.add_user("quiet", "pw", &format!("{LEAST_RIGHTS} {RIGHTS_TO_ASK}"));
    use_everything(&server.url_for("quiet", "pw")).await;
    assert_eq!(all_refusals(&server), expected);

    server.cli(&["ACL", "LOG", "RESET"]);
    server.add_user("locks", "pw", LEAST_RIGHTS);
    use_everything(&server.url_for("locks", "pw")).await;
    assert_eq!(refusals(&server), expected);
}

async fn use_everything(url: &str) {
    for protocol in ["", "?protocol=resp2"] {
        let backend = connected(format!("{url}{protocol}")).await;
        for name in ["x", "{tag}x", "a}b"] {
            let (key, mine, heir) = (prefixed(name), owner(), owner());
            let mut wakeup = subscribe(&backend, &key).await;
            take(&backend, &key, &mine).await;
            busy(attempt(&backend, &key, &heir).await);
            still_held(renew(&backend, &key, &mine, TTL, Renew::AtLeast).await);
            let request = AcquireRequest::new(&key, &heir, TTL).with_from(Some(&mine));
            granted(backend.try_acquire(request).await);
            backend.inspect(&key).await.unwrap();
            assert_eq!(backend.release(&key, &heir).await.unwrap(), Ownership::Held);
            soon("a wake-up", wakeup.notified()).await;
        }
    }
}

#[tokio::test]
async fn the_first_error_names_the_missing_right() {
    let server = RedisServer::start();
    let is_old = server.is_before_redis_7();
    for (missing, rights) in each_missing(LEAST_RIGHTS) {
        // A script cannot ask an old server about the permissions for subscriptions.
        if is_old && ["subscribe", "unsubscribe", "ping"].contains(&missing) {
            continue;
        }
        // EVAL is needed where the script is not known.
        server.cli(&["SCRIPT", "FLUSH"]);
        server.add_user("locks", "pw", &rights);
        let url = server.url_for("locks", "pw");
        for url in [url.clone(), format!("{url}?protocol=resp2")] {
            let connecting = unpaused(Backend::builder(url)).connect();
            first_use_names_missing_right(missing, LEAST_RIGHTS, connecting).await;
            assert_eq!(server.cli(&["DBSIZE"]).integer(), 0, "{missing}");
        }
    }
    // The channels.
    let errors = async |rights: String| {
        server.add_user("locks", "pw", &rights);
        let backend = connected(server.url_for("locks", "pw")).await;
        let (key, wakeups) = (prefixed("x"), backend.wakeups().unwrap());
        let attempted = attempt(&backend, &key, &owner()).await;
        let subscribed = soon("a refusal", wakeups.subscribe(&key, None)).await;
        (attempted.err(), subscribed.unwrap_err())
    };
    let (attempted, subscribed) = errors(LEAST_RIGHTS.replace(" &lock:*", "")).await;
    let channel = "\"lock:{lock:x}:fencelock:wake\"";
    assert_error(&subscribed, BackendErrorKind::Permanent, channel);
    let named = if is_old { "to the channel" } else { channel };
    assert_error(&attempted.unwrap(), BackendErrorKind::Permanent, named);
    assert_eq!(server.cli(&["DBSIZE"]).integer(), 0);
    let (attempted, _) = errors(LEAST_RIGHTS.replace("+subscribe ", "")).await;
    assert_eq!(attempted.is_none(), is_old);
}

/// A user that cannot release a lock must not resume its ticket either.
#[tokio::test]
async fn a_missing_right_is_named_if_the_lock_is_busy_or_resumed_from_a_ticket() {
    let server = RedisServer::start();
    let holder = connected(server.url()).await;
    let (key, mine, heir) = (prefixed("x"), owner(), owner());
    take(&holder, &key, &mine).await;
    for missing in ["del", "pexpire", "publish", "subscribe"] {
        // An old server tells only if the command runs, and the others would change the entry.
        if server.is_before_redis_7() && missing != "publish" {
            continue;
        }
        let rights = LEAST_RIGHTS.replace(&format!("+{missing} "), "");
        server.add_user("locks", "pw", &rights);
        for from in [None, Some(&mine)] {
            let builder = unpaused(Backend::builder(server.url_for("locks", "pw")));
            let backend = builder.connect();
            let request = AcquireRequest::new(&key, &heir, TTL).with_from(from);
            let attempt = backend.await.unwrap().try_acquire(request).await;
            let named = missing.to_uppercase();
            assert_error(&attempt.unwrap_err(), BackendErrorKind::Permanent, &named);
        }
    }
    still_held(holder.release(&key, &mine).await);
}

#[tokio::test]
async fn without_wakeups_waiters_poll_and_releases_work_without_the_channel() {
    let server = RedisServer::start();
    let (rights, _) = LEAST_RIGHTS.split_once(" +publish").unwrap();
    server.add_user("locks", "pw", &rights.replace(" &lock:*", ""));
    let backend = connected(server.url_for("locks", "pw")).await;
    let (backend, key, mine) = (backend.without_wakeups(), prefixed("x"), owner());
    assert!(backend.wakeups().is_none() && !backend.capabilities().wakeups);
    take(&backend, &key, &mine).await;
    busy(attempt(&backend, &key, &owner()).await);
    let locks = Locks::new(backend.clone()).with_prefix("lock:");
    let waiting = start_waiter(locks.lock("x").with_options(lasting()));
    sleep(100 * MS).await;
    assert!(!waiting.is_finished());
    still_held(backend.release(&key, &mine).await);
    is_served(waiting).await;
    assert_eq!(refusals(&server), Vec::<String>::new());
}

#[tokio::test]
async fn the_first_error_names_a_key_or_a_database_that_the_user_may_not_use() {
    let server = RedisServer::start();
    let url = server.url_for("locks", "pw");
    // The key itself, or only its counter, is outside the pattern: both are named.
    for (pattern, key) in [("~lock:*", key("x")), ("~lock:x", prefixed("x"))] {
        server.add_user("locks", "pw", &LEAST_RIGHTS.replace("~lock:*", pattern));
        let (backend, mine) = (connected(&url).await, owner());
        let error = attempt(&backend, &key, &mine).await.unwrap_err();
        assert!(!printed(&error).contains(mine.expose()), "{error:?}");
        let named = format!("\"{}\"", key.as_str());
        assert_error(&error, BackendErrorKind::Permanent, &named);
        assert_error(&error, BackendErrorKind::Permanent, ":fencelock:fence\"");
        assert_eq!(server.cli(&["DBSIZE"]).integer(), 0);
    }
    // Another database than the first.
    let builder = unpaused(Backend::builder(format!("{url}/1")));
    let error = builder.connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "'select'");
}

#[tokio::test]
async fn a_grant_that_cannot_be_undone_has_an_unknown_outcome() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", LEAST_RIGHTS);
    let backend = connected(server.url_for("locks", "pw")).await;
    take(&backend, &prefixed("a"), &owner()).await;
    server.cli(&["ACL", "SETUSER", "locks", "-del", "-time"]);
    let answer = attempt(&backend, &prefixed("b"), &owner()).await;
    let error = answer.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert!(exists(&server, "lock:b"));
}

#[tokio::test]
async fn a_server_without_scripts_is_an_error_without_secrets() {
    let server = server_without("EVALSHA");
    let backend = connected(server.url()).await;
    let mine = owner();
    let error = attempt(&backend, &key("k"), &mine).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "EVALSHA");
    assert!(!printed(&error).contains(&mine.expose()[..32]), "{error:?}");
}

#[tokio::test]
async fn resp2_is_used_if_the_server_has_no_hello() {
    let server = server_without("HELLO");
    let backend = connected(server.url()).await;
    let mut wakeup = subscribe(&backend, &key("k")).await;
    round_trip(&backend).await;
    soon("a wake-up", wakeup.notified()).await;
}

/// redis-cli takes such a word as a password. As a user's name, it would reach the `ACL LOG`.
#[tokio::test]
async fn a_single_word_before_the_host_is_not_sent() {
    let server = RedisOptions::new().with_password(SECRET).start();
    let rest = format!("{SECRET}@127.0.0.1:{}", server.port());
    let url = format!("redis://{rest}");
    for builder in [
        Backend::builder(&url),
        Backend::builder(format!("redis-cluster://{rest}")),
        Backend::builder(format!("redis-sentinel://{rest}/main")),
        Backend::cluster([&url]),
        Backend::sentinel([&url], "main"),
    ] {
        let error = unpaused(builder).connect().await.unwrap_err();
        assert_eq!(all_refusals(&server), [""; 0]);
        assert_error(&error, BackendErrorKind::Invalid, "redis://:password@host");
        assert!(!printed(&error).contains(SECRET), "{error:?}");
    }
}
