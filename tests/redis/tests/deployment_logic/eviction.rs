//! Servers that may evict locks, in deployments of several servers.

use std::sync::Arc;

use lock_core::Quorum;
use lock_testkit::server::Program;

use crate::support::*;

/// Connecting fails, and a lazy backend gets neither the status nor the lock of `name`.
async fn assert_is_refused(builder: BackendBuilder, name: &str) -> Backend {
    let builder = unpaused(builder);
    let error = builder.clone().connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");
    let backend = builder.connect_lazy().unwrap();
    let error = backend.inspect(&key(name)).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");
    let error = attempt(&backend, &key(name), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");
    backend
}

#[tokio::test]
async fn an_evicting_primary_behind_sentinel_is_refused() {
    let sentinel = RedisSentinel::start();
    set_eviction(sentinel.primary(), "100mb", "volatile-lru");
    let url = sentinel.sentinels[0].url();
    assert_is_refused(Backend::sentinel([&url], RedisSentinel::NAME), "k").await;
    let allowing = Backend::sentinel([url + "?allow_eviction=true"], RedisSentinel::NAME);
    round_trip(&unpaused(allowing).connect().await.unwrap()).await;
}

#[tokio::test]
async fn an_evicting_node_of_a_cluster_is_refused_also_after_a_redirection() {
    let cluster = RedisCluster::with(&RedisOptions::new(), 2, 0);
    let [keeps, evicts] = [&cluster.nodes[0], &cluster.nodes[1]];
    set_eviction(evicts, "100mb", "volatile-lru");
    let name = names_on(&cluster, 1).next().unwrap();
    let backend = assert_is_refused(Backend::cluster([keeps.url()]), &name).await;
    let allowing = Backend::cluster([keeps.url(), evicts.url() + "?allow_eviction=true"]);
    take(
        &unpaused(allowing).connect().await.unwrap(),
        &key(&name),
        &owner(),
    )
    .await;

    let name = names_on(&cluster, 0).next().unwrap();
    let (moving, mine) = (key(&name), owner());
    take(&backend, &moving, &mine).await;
    still_held(backend.release(&moving, &mine).await);
    keeps.cli(&["FLUSHALL"]);
    let slot = cluster.slot_of(&name).to_string();
    let id = |node: &RedisServer| node.cli(&["CLUSTER", "MYID"]).text();
    evicts.cli(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id(keeps)]);
    keeps.cli(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &id(evicts)]);
    // The inspection must follow the redirection too.
    jump_ahead(2 * SECOND).await;
    let request = AcquireRequest::new(&moving, &mine, TTL);
    for request in [request, request.without_tokens()] {
        let error = backend.try_acquire(request).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");
    }
}

#[tokio::test]
async fn an_evicting_member_of_a_quorum_grants_nothing() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let lock = || {
        let members = servers.each_ref().map(|server| {
            let backend = unpaused(Backend::builder(server.url())).connect_lazy();
            Arc::new(backend.unwrap()) as Arc<dyn LockBackend>
        });
        let locks = Locks::new(Quorum::new(members).unwrap());
        locks.with_options(lasting()).lock("k")
    };
    set_eviction(&servers[0], "100mb", "volatile-lru");
    lock().status().await.unwrap();
    let guard = lock().acquire().await.unwrap();
    assert!(!exists(&servers[0], "k"));
    guard.release().await.unwrap();
    set_eviction(&servers[1], "100mb", "volatile-lru");
    let refused = soon("an error", lock().acquire()).await.unwrap_err();
    for error in [refused, lock().status().await.unwrap_err()] {
        assert!(!error.is_retryable(), "{error}");
        assert!(printed(&error).contains("volatile-lru"), "{error}");
    }
}

#[tokio::test]
async fn an_evicting_valkey_is_refused_with_scripts_and_with_native_commands() {
    if !Program::Valkey.is_here() {
        return;
    }
    let server = RedisOptions::new().with_program(Program::Valkey).start();
    set_eviction(&server, "100mb", "volatile-lru");
    server.add_user("scripts", "pw", LEAST_RIGHTS);
    server.add_user("native", "pw", LEAST_RIGHTS_WITHOUT_SCRIPTS);
    let native = |url| unpaused(Backend::builder(url)).with_native_commands();
    assert_is_refused(Backend::builder(server.url()), "k").await;
    assert_is_refused(native(server.url()), "k").await;
    // These users may not ask.
    for backend in [
        connected(server.url_for("scripts", "pw")).await,
        native(server.url_for("native", "pw"))
            .connect()
            .await
            .unwrap(),
    ] {
        attempt(&backend, &prefixed("k"), &owner()).await.unwrap();
    }
}
