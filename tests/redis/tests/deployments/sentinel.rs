//! Locks on the primary that sentinels know, also after a failover.

use futures_util::future::join_all;
use lock_testkit::server::RedisSentinel;

use crate::setups::sentinel::*;
use crate::setups::steps::*;
use crate::support::fixture::shared;
use crate::support::*;

#[tokio::test]
async fn a_killed_primary_is_replaced_by_its_successor() {
    let sentinel = keep_watching(RedisSentinel::start());
    let builder = Backend::sentinel(sentinel.urls(), RedisSentinel::NAME);
    let backend = impatient(builder, 10 * SECOND).await;
    locks_outlive_their_server(sentinel, backend, RedisServer::stop).await;
}

#[tokio::test]
async fn an_unresponsive_primary_is_replaced_by_its_successor() {
    let sentinel = keep_watching(RedisSentinel::start());
    let builder = Backend::sentinel(sentinel.urls(), RedisSentinel::NAME);
    let backend = impatient(builder, 5 * SECOND).await;
    locks_outlive_their_server(sentinel, backend, |primary| primary.pause()).await;
}

#[tokio::test]
async fn a_connection_to_a_primary_that_becomes_a_replica_is_replaced() {
    let sentinel = keep_watching(RedisSentinel::start());
    let builder = Backend::sentinel(sentinel.urls(), RedisSentinel::NAME);
    let backend = impatient(builder, 10 * SECOND).await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    let before = sentinel.primary_index();
    let ordered = sentinel.sentinels[0].cli(&["SENTINEL", "FAILOVER", RedisSentinel::NAME]);
    assert_eq!(ordered.text(), "OK");
    sentinel.wait_for_failover(before);
    // Until then the old primary accepts writes.
    eventually("the old primary has become a replica", async || {
        let role = sentinel.servers[before].try_cli(&["ROLE"]);
        role.is_ok_and(|role| role.array()[0].text() == "slave")
    })
    .await;
    eventually("released at the new primary", async || {
        unless_delayed(backend.release(&key, &mine).await).is_some()
    })
    .await;
    assert!(!exists(sentinel.primary(), "k"));
}

#[tokio::test]
async fn the_primary_is_found_although_two_sentinels_do_not_answer() {
    let mut sentinel = start();
    sentinel.sentinels[0].stop();
    sentinel.sentinels[1].pause();
    let connecting = unpaused(Backend::sentinel(sentinel.urls(), RedisSentinel::NAME)).connect();
    let backend = soon("a connection", connecting).await.unwrap();
    take(&backend, &key("k"), &owner()).await;
}

/// As after a failover that one sentinel has not noticed, and its response comes first.
#[tokio::test]
async fn the_primary_is_found_although_a_sentinel_names_an_unresponsive_server() {
    let sentinel = start();
    let (old, new) = (Proxy::start(closed_port()).await, sentinel.primary().port());
    old.ignore_new().await;
    let (first, later) = (&sentinel.sentinels[0], &sentinel.sentinels[1]);
    for (one, port) in [(first, old.port()), (later, new)] {
        let port = port.to_string();
        let monitored = one.cli(&["SENTINEL", "MONITOR", "other", "127.0.0.1", &port, "1"]);
        assert_eq!(monitored.text(), "OK");
    }
    let later = Proxy::start(later.port()).await;
    later.set_latency(50 * MS);
    let connecting = unpaused(Backend::sentinel([first.url(), later.url()], "other")).connect();
    let backend = soon("a connection", connecting).await.unwrap();
    take(&backend, &key("k"), &owner()).await;
}

#[tokio::test]
async fn errors_name_the_cause_without_a_password() {
    let sentinels = shared::<Sentinel>().urls();
    // The client asks the sentinels until the timeout.
    let connect = async |sentinels: Vec<String>, primary: &str| {
        let builder = Backend::sentinel(sentinels, primary);
        let connecting = builder.with_connect_timeout(5 * SECOND).connect();
        soon("a refusal", connecting).await.unwrap_err()
    };
    let primary = format!("redis://unknown:very-secret@{}", RedisSentinel::NAME);
    let url = format!("redis://{}", closed());
    let (unknown, credentials, refused) = tokio::join!(
        connect(sentinels.clone(), "other-primary"),
        connect(sentinels.clone(), &primary),
        connect(vec![url.clone()], RedisSentinel::NAME)
    );
    assert_error(&unknown, BackendErrorKind::Transient, "\"other-primary\"");
    assert_error(&credentials, BackendErrorKind::Permanent, "credentials");
    assert!(!printed(&credentials).contains("very-secret"));
    assert_eq!(refused.kind(), BackendErrorKind::Transient, "{refused}");
    for (sentinels, primary) in [
        (vec![], "x"),
        (vec!["nonsense".to_owned()], "x"),
        (vec![url], "http://x"),
    ] {
        let error = connect(sentinels, primary).await;
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
    }
}

#[tokio::test]
async fn a_user_and_a_database_of_the_primary_are_used() {
    let primary = shared::<Sentinel>().primary();
    primary.add_user("sentinel-user", "pw", "~lock:* &lock:* +@all -role");
    let url = format!("redis://sentinel-user:pw@{}/3", RedisSentinel::NAME);
    let builder = patient(Backend::sentinel(shared::<Sentinel>().urls(), url));
    let backend = builder.connect().await.unwrap();
    take(&backend, &prefixed("in-three"), &owner()).await;
    for (database, keys) in [("0", 0), ("3", 1)] {
        let script = "redis.call('SELECT', ARGV[1]) return redis.call('EXISTS', KEYS[1])";
        let found = primary.cli(&["EVAL", script, "1", "lock:in-three", database]);
        assert_eq!(found.integer(), keys, "{database}");
    }
    let shown = format!("{backend:?}");
    assert!(shown.contains("fencelock"), "{shown}");
    assert!(!shown.contains("pw"), "{shown}");
}

#[tokio::test]
async fn a_sentinel_as_the_server_is_an_error_without_a_warning() {
    let sentinel = RedisSentinel::start();
    let backend = recovery::pausing_at(sentinel.sentinels[0].url());
    let (log, _listening) = log::Log::start(tracing::Level::WARN);
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "is a sentinel");
    assert_eq!(log.text(), "");
}

/// The proxy responds like a sentinel that names the proxy itself.
#[tokio::test]
async fn the_primary_needs_no_role_command() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let port = proxy.port().to_string();
    let address = format!("*2\r\n$9\r\n127.0.0.1\r\n${}\r\n{port}\r\n", port.len());
    let always = |command, reply: String| {
        let requests = proxy.on(Match::command([command])).always();
        requests.action(Action::inject(reply))
    };
    let _ = always("SENTINEL", address);
    let roles = always("ROLE", "-ERR unknown command 'ROLE'\r\n".to_owned());
    let backend = unpaused(Backend::sentinel([proxy.url()], "main")).connect();
    take(&backend.await.unwrap(), &key("k"), &owner()).await;
    assert!(roles.count() > 0);
}

/// Sentinels have credentials of their own, in their URLs, and are not shown those of the primary.
#[tokio::test]
async fn sentinels_and_the_primary_have_separate_passwords() {
    let sentinel = RedisSentinel::start_with_password("sentinel-secret");
    let rights = format!("{LEAST_RIGHTS} {RIGHTS_TO_ASK} +role");
    for server in &sentinel.servers {
        server.add_user("locks", "very-secret", &rights);
    }
    let rights = "-@all +sentinel|get-master-addr-by-name";
    for one in &sentinel.sentinels {
        one.add_user("asks", "asks-secret", rights);
    }
    let primary = format!("redis://locks:very-secret@{}", RedisSentinel::NAME);
    let asking = sentinel.sentinels.iter();
    let asking = asking.map(|one| one.url_for("asks", "asks-secret"));
    for sentinels in [sentinel.urls(), asking.collect()] {
        let backend = unpaused(Backend::sentinel(sentinels, &primary)).connect();
        let (backend, mine) = (backend.await.unwrap(), owner());
        let key = prefixed("k");
        let mut wakeup = subscribe(&backend, &key).await;
        take(&backend, &key, &mine).await;
        still_held(backend.release(&key, &mine).await);
        soon("a wake-up", wakeup.notified()).await;
    }
    assert_eq!(all_refusals(sentinel.primary()), Vec::<String>::new());

    let refusals = ["", ":very-secret@", "asks:sentinel-secret@"].map(async |password| {
        let urls = sentinel.sentinels.iter();
        let urls = urls.map(|one| format!("redis://{password}127.0.0.1:{}", one.port()));
        // The client asks the sentinels until the timeout.
        let builder = Backend::sentinel(urls, &primary);
        let connecting = builder.with_connect_timeout(5 * SECOND).connect();
        let error = soon("a refusal", connecting).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, "credentials");
        // The primary's password is right.
        assert_error(
            &error,
            BackendErrorKind::Permanent,
            "the sentinel at 127.0.0.1:",
        );
        assert_error(&error, BackendErrorKind::Permanent, "sentinelPassword");
        assert!(!printed(&error).contains("secret"), "{error:?}");
    });
    join_all(refusals).await;
}

/// The sentinels run on this machine and the primary seems to run on another: the system reads
/// "127.1" as 127.0.0.1, and the backend takes it for a name.
#[tokio::test]
async fn an_unencrypted_password_for_the_primary_is_a_warning_once() {
    use crate::support::log::Log;

    let sentinel = RedisSentinel::start();
    let watcher = &sentinel.sentinels[0];
    let (host, port) = ("127.1", closed_port().to_string());
    for command in [
        &["SENTINEL", "CONFIG", "SET", "announce-hostnames", "yes"][..],
        &["SENTINEL", "MONITOR", "far", host, &port, "1"],
    ] {
        assert_eq!(watcher.cli(command).text(), "OK");
    }
    let warnings = async |primary: String| {
        let (log, listening) = Log::start(tracing::Level::WARN);
        let builder = Backend::sentinel([watcher.url()], primary);
        let _ = builder.with_connect_timeout(5 * SECOND).connect().await;
        drop(listening);
        log.text()
    };
    let log = warnings("redis://:very-secret@far".to_owned()).await;
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(log.contains("password"), "{log}");
    assert!(log.contains(&format!("{host}:{port}")), "{log}");
    assert!(!log.contains("very-secret"), "{log}");
    assert_eq!(warnings("redis://far".to_owned()).await, "");
    let primary = sentinel.primary();
    primary.add_user("user", "very-secret", "~* &* +@all");
    let primary = format!("redis://user:very-secret@{}", RedisSentinel::NAME);
    assert_eq!(warnings(primary).await, "");
}
