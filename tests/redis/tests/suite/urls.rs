//! What a URL chooses, passwords that are asked for at each connection, and a server that starts
//! after its clients.

use std::future::Ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::support::*;

const SECRET: &str = "very-secret";

/// Without an empty password, the client libraries would connect as the default user.
#[tokio::test]
async fn a_user_needs_no_password() {
    let server = RedisServer::start();
    let set = ["ACL", "SETUSER", "app", "on", "nopass", "~*", "&*", "+@all"];
    assert_eq!(server.cli(&set).text(), "OK");
    let url = server.url().replace("redis://", "redis://app:@");
    for protocol in ["resp2", "resp3"] {
        let backend = connected(format!("{url}?protocol={protocol}")).await;
        take(&backend, &key(protocol), &owner()).await;
        let clients = server.cli(&["CLIENT", "LIST"]).text();
        let mut ours = clients.lines().filter(|one| !one.contains("cmd=client"));
        assert!(ours.all(|one| one.contains("user=app")), "{clients}");
    }
}

/// What one URL says is used for all nodes.
#[test]
fn nodes_of_a_cluster_with_different_settings_are_refused() {
    let first = format!("redis://u:{SECRET}@a");
    let nodes = |second: &str| Backend::cluster([first.as_str(), second]);
    for second in ["redis://v:@b", "redis://u:p@b", "redis://b/1", "rediss://b"] {
        let error = nodes(second).connect_lazy().unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{second}: {error}");
        assert!(!printed(&error).contains(SECRET), "{error:?}");
    }
    nodes("redis://b").connect_lazy().unwrap();

    let nodes = |first, second| Backend::cluster([first, second]).connect_lazy();
    for first in ["rediss://a", "rediss://a?cacert=other"] {
        let error = nodes(first, "rediss://b?cacert=ca").unwrap_err();
        assert_error(&error, BackendErrorKind::Invalid, "certificate files");
    }
    for second in ["rediss://b", "rediss://b?cacert=ca"] {
        nodes("rediss://a?cacert=ca", second).unwrap();
    }
}

/// The server has the new password before the secret store returns it.
#[tokio::test]
async fn a_password_that_is_rotated_late_delays_a_lock() {
    let server = RedisServer::start();
    server.add_user("app", "new", "~* &* +@all");
    let asked = Arc::new(AtomicUsize::new(0));
    let url = server.url().replace("redis://", "redis://app@");
    let builder = unpaused(Backend::builder(url)).with_credentials(move || {
        let is_late = asked.fetch_add(1, Ordering::SeqCst) < 2;
        let password = if is_late { "old" } else { "new" };
        async move { Ok::<_, std::io::Error>((String::new(), password.to_owned())) }
    });
    let error = builder.clone().connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "credentials");
    let client = Locks::new(builder.connect_lazy().unwrap());
    works(&client.with_options(lasting()).lock("k")).await;
}

#[tokio::test]
async fn credentials_may_take_longer_than_connecting() {
    let server = RedisServer::start();
    server.add_user("other", "pw", "~* &* +@all");
    let builder = Backend::builder(server.url().replace("redis://", "redis://app@"));
    let builder = builder.with_credentials(|| async {
        sleep(1500 * MS).await;
        Ok::<_, std::io::Error>(("other".to_owned(), "pw".to_owned()))
    });
    // On a busy machine, connecting may take several attempts.
    let backend = impatient(builder, SECOND).await;
    let (key, mine) = (key("k"), owner());
    eventually("a lock is taken", async || {
        matches!(
            attempt(&backend, &key, &mine).await,
            Ok(Attempt::Granted(_))
        )
    })
    .await;
    let clients = server.cli(&["CLIENT", "LIST"]).text();
    assert!(clients.contains("user=other"), "{clients}");
}

#[tokio::test]
async fn an_error_of_the_credentials_function_can_be_retried() {
    let server = RedisServer::start();
    let ask = || async { Err::<(String, String), _>("the vault is sealed") };
    let builder = Backend::builder(server.url()).with_credentials(ask);
    let error = builder.connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "the vault is sealed");
    let panics = || -> Ready<std::io::Result<(String, String)>> { panic!("{SECRET}") };
    let builder = Backend::builder(server.url()).with_credentials(panics);
    let error = builder.connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "panicked");
    assert!(!printed(&error).contains(SECRET), "{error:?}");
    let url = format!("redis://:{SECRET}@{}", closed());
    let error = Backend::builder(url).with_credentials(ask).connect().await;
    let error = error.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
    assert!(!printed(&error).contains(SECRET), "{error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_may_start_before_its_server() {
    let mut server = RedisServer::start();
    let url = server.url();
    server.stop();
    let backend = unpaused(Backend::builder(url)).connect_lazy().unwrap();
    let lock = Locks::new(backend).with_options(lasting()).lock("k");
    let error = lock.try_acquire().await.unwrap_err();
    assert!(error.is_retryable() && !error.is_busy(), "{error}");
    let waiting = start_waiter(lock);
    sleep(300 * MS).await;
    assert!(!waiting.is_finished());
    server.restart();
    is_served(waiting).await;
}

#[test]
fn invalid_settings_are_refused_before_connecting() {
    let error = Backend::builder("redis://").connect_lazy().unwrap_err();
    assert_error(&error, BackendErrorKind::Invalid, "invalid Redis URL: ");
    let builder = Backend::builder("redis://localhost?timeout=5s&selct=3");
    let error = builder.connect_lazy().unwrap_err();
    assert_error(&error, BackendErrorKind::Invalid, "position 2");
    let builder = Backend::builder("redis://localhost").with_response_timeout(Duration::ZERO);
    let error = builder.connect_lazy().unwrap_err();
    assert_error(&error, BackendErrorKind::Invalid, "response timeout");
}

/// `myapp:k` itself is allowed, but its fencing counter and its channel do not begin with the
/// prefix.
#[tokio::test]
async fn a_user_with_a_prefix_learns_how_to_give_it() {
    if !has_redis_7() {
        return;
    }
    let server = RedisServer::start();
    server.add_user("app", "pw", "~myapp:* &myapp:* +@all");
    let locks = Locks::new(connected(server.url_for("app", "pw")).await).with_options(lasting());
    for name in ["k", "myapp:k"] {
        let error = locks.lock(name).try_acquire().await.unwrap_err();
        assert!(!error.is_retryable(), "{error}");
        let said = error.to_string();
        assert!(said.contains("`with_prefix`"), "{said}");
        assert!(said.contains("`--prefix`"), "{said}");
    }
    works(&locks.with_prefix("myapp:").lock("k")).await;
}

/// As Predis, Symfony and django-environ write them.
#[test]
fn timeouts_and_pool_sizes_of_other_clients_are_accepted() {
    for query in [
        "read_write_timeout=0&persistent=1&tcp_nodelay=1",
        "retry_interval=2&persistent_id=app&tcp_keepalive=60&lazy=1",
        "pool_max_size=9&pool_min_size=1",
        "client_class=django_redis.client.DefaultClient",
    ] {
        let builder = Backend::builder(format!("redis://localhost?{query}"));
        builder.connect_lazy().expect(query);
    }
}

/// Since Redis 7, a new user has no channels.
#[tokio::test]
async fn a_user_without_channels_learns_which_to_allow() {
    let server = RedisServer::start();
    for (user, pattern) in [("all", "&*"), ("some", "&lock:*")] {
        server.add_user(user, "pw", "resetchannels ~* +@all");
        let backend = connected(server.url_for(user, "pw")).await;
        let error = attempt(&backend, &prefixed("k"), &owner())
            .await
            .unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, &format!("`{pattern}`"));
        server.cli(&["ACL", "SETUSER", user, pattern]);
        take(&backend, &prefixed(user), &owner()).await;
    }
}

/// A URL from a file or a Kubernetes secret often ends with one.
#[tokio::test]
async fn a_newline_at_the_end_of_a_url_is_ignored() {
    let server = RedisServer::start();
    for end in ["\n", "/1\r\n", "?protocol=resp2\n"] {
        round_trip(&connected(server.url() + end).await).await;
    }
}
