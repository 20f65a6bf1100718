//! `fencelock::connect` and its builder.

use std::error::Error;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use fencelock::{BackendError, BackendErrorKind, Connector, LockKey, connect};
use lock_testkit::server::{PostgresServer, RedisServer};

use crate::support::eventually;

/// The error of an invalid URL, with all its sources.
fn refusal(connector: Connector) -> String {
    let error = connector.connect_lazy().unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
    all_of(&error)
}

fn all_of(error: &BackendError) -> String {
    let chain = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    let texts: Vec<_> = chain
        .map(|error| format!("{error} {error:?} {error:#?}"))
        .collect();
    texts.join(" ")
}

#[tokio::test]
async fn each_scheme_reaches_its_store() {
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    let (on_redis, on_postgres) = (redis.url(), postgres.url());
    for (one, other) in [
        (on_redis.clone(), format!("FRED+{on_redis}")),
        (on_redis.replace("redis:", "Valkey:"), on_redis.clone()),
        (
            on_postgres.clone(),
            format!("\u{feff}'{on_postgres}'\r\n").replace("postgres:", "POSTGRESQL:"),
        ),
        ("memory://schemes".into(), "MEMORY://schemes/".into()),
    ] {
        let store = Connector::new(&one).connect().await.unwrap();
        store.set_up().await.unwrap();
        let locks = store.locks().with_label("first");
        let guard = locks.lock("k").acquire().await.unwrap();

        let other = Connector::new(&other).connect_lazy().unwrap();
        let lock = other.locks().lock("k");
        eventually("the other client sees the holder", async || {
            let holder = lock.status().await.ok().flatten();
            holder.is_some_and(|holder| holder.label.as_deref() == Some("first"))
        })
        .await;
        let [operator] = other.members().try_into().unwrap();
        let forced = operator.force_release(&LockKey::new("k").unwrap()).await;
        assert!(forced.unwrap().is_some(), "{one}");
        drop(guard);
    }
}

#[tokio::test]
async fn stores_in_memory_with_other_names_have_other_locks() {
    let attempt = async |url| connect(url).await.unwrap().lock("k").try_acquire().await;
    let _guard = attempt("memory://one").await.unwrap();
    assert!(attempt("memory://one").await.unwrap_err().is_busy());
    assert!(attempt("memory://other").await.unwrap().is_held());
}

#[test]
fn an_empty_url_is_an_error() {
    for url in ["", " \r\n", "\"\"", "\u{feff}"] {
        assert!(refusal(Connector::new(url)).contains("empty"), "{url:?}");
    }
    assert!(refusal(Connector::from_urls([""; 0])).contains("empty"));
    let one_is_empty = refusal(Connector::from_urls(["memory://", "", "memory://b"]));
    assert!(one_is_empty.contains("URL 2 of 3"), "{one_is_empty}");
}

#[test]
fn an_unknown_scheme_lists_those_of_this_build() {
    for url in ["gopher://localhost", "localhost:6379"] {
        let said = refusal(Connector::new(url));
        for scheme in ["redis://", "fred+redis://", "postgres://", "memory://"] {
            assert!(said.contains(scheme), "{said}");
        }
    }
    let said = refusal(Connector::new("memory://").for_several_processes());
    assert!(said.contains("other processes") && !said.contains("memory://"));
}

#[cfg(feature = "files")]
#[test]
fn a_path_gets_the_advice_to_write_a_file_url() {
    for path in ["/var/lock/shop", "./locks", "~/locks"] {
        let said = refusal(Connector::new(path));
        assert!(said.contains("write file:///directory"), "{said}");
    }
}

#[test]
fn no_error_shows_a_password() {
    for url in [
        "secret",
        "secret://localhost",
        "app:secret@localhost",
        "redis://:secret@localhost:port",
        "redis://localhost\nsecret",
        "fred+secret://localhost",
        "postgres:/app:secret@localhost?sslmode=require",
        "postgresql+asyncpg://app:secret@localhost/db?sslmode=on",
        "postgres://localhost/db|postgres://app:secret@localhost/db",
        "postgres://a:b@localhost/db,postgres://app:secret@localhost/db",
        "redis://:secret@localhost, redis://localhost:1, redis://localhost:2",
        "redis://:secret@localhost redis://localhost:1",
        "redis://:secret@localhost redis://:secret@localhost redis://localhost:1",
        "postgres://a:secret@localhost postgres://a:secret@localhost redis://localhost",
    ] {
        let connector = Connector::new(url);
        let said = format!("{connector:?} {}", refusal(connector.clone()));
        assert!(!said.contains("secret"), "{url}: {said}");
    }
    let url =
        "redis://:secret@localhost fred+redis://:secret@localhost:1 postgres://a:secret@localhost";
    let store = Connector::new(url).connect_lazy().unwrap();
    assert!(!format!("{store:?}").contains("secret"), "{store:?}");
}

/// Nothing connects here.
#[test]
fn the_settings_reach_the_store() {
    let of = |connector: Connector| connector.connect_lazy().unwrap().backend().capabilities();
    for url in [
        "redis://localhost",
        "fred+redis://localhost",
        "redis-cluster://localhost:1,localhost:2",
        "redis-sentinel://localhost?sentinelServiceName=main",
        "sentinel://localhost:1;sentinel://localhost:2?service_name=main",
        "unix:/my files/redis",
        "postgres://localhost",
    ] {
        let connector = Connector::new(url);
        assert!(of(connector.clone()).wakeups, "{url}");
        assert!(!of(connector.clone().without_wakeups()).wakeups, "{url}");
        let is_shared = of(connector.without_server_clock()).shared;
        assert_eq!(is_shared, url.starts_with("postgres"), "{url}");
    }
}

#[tokio::test]
async fn a_quorum_connects_while_a_majority_answers() {
    let mut servers = [(); 2].map(|()| RedisServer::start());
    // It accepts connections, and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = format!(
        "{} postgres://app@{} fred+{}",
        servers[0].url(),
        silent.local_addr().unwrap(),
        servers[1].url()
    );
    let store = Connector::new(&urls).connect().await.unwrap();
    assert_eq!(store.members().len(), 3);
    let guard = store.locks().lock("k").acquire().await.unwrap();
    assert_eq!(guard.fencing_token(), None);
    for server in &servers {
        assert_eq!(server.cli(&["EXISTS", "k"]).integer(), 1);
    }

    servers.iter_mut().for_each(RedisServer::stop);
    let error = connect(&urls).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    assert!(error.to_string().contains("majority of 3"), "{error}");
    Connector::new(&urls).connect_lazy().unwrap();
}

/// The member would grant nothing, so the first fault of another member would cost all locks.
#[tokio::test]
async fn a_quorum_does_not_connect_if_one_member_may_evict_locks() {
    use lock_testkit::tcp_proxy::TcpProxy;

    let servers = [(); 3].map(|()| RedisServer::start());
    let evicts = ["maxmemory", "1gb", "maxmemory-policy", "volatile-lru"];
    for setting in evicts.chunks(2) {
        servers[2].cli(&[&["CONFIG", "SET"], setting].concat());
    }
    let proxies = servers
        .each_ref()
        .map(|server| TcpProxy::start(server.port()));
    // It responds last.
    for (proxy, millis) in proxies.iter().zip([100, 100, 120]) {
        proxy.set_delay(std::time::Duration::from_millis(millis));
    }
    let urls = proxies
        .each_ref()
        .map(|proxy| format!("redis://{}", proxy.address()))
        .join(" ");
    let error = connect(&urls).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    assert!(error.to_string().contains("volatile-lru"), "{error}");
    connect(&(urls + "?allow_eviction=true")).await.unwrap();
}

#[tokio::test]
async fn credentials_are_fetched_for_each_connection() {
    let server = RedisServer::start();
    server.add_user("app", "right", "~* &* +@all");
    let password = Arc::new(Mutex::new("wrong"));
    for client in ["", "fred+"] {
        let url = server
            .url()
            .replace("redis://", &format!("{client}redis://app@"));
        let current = Arc::clone(&password);
        let connector = Connector::new(url).with_credentials(move || {
            let password = current.lock().unwrap().to_owned();
            async move { Ok::<_, String>((String::new(), password)) }
        });
        *password.lock().unwrap() = "wrong";
        let error = connector.clone().connect().await.unwrap_err();
        assert!(!all_of(&error).contains("wrong"), "{error}");
        let locks = connector.connect_lazy().unwrap().locks();
        *password.lock().unwrap() = "right";
        let guard = locks.lock(("k", client)).acquire().await.unwrap();
        drop(guard);
    }
}

#[test]
fn the_future_can_be_spawned() {
    fn is_send(_: impl Send + 'static) {}
    is_send(connect(String::new()));
}
