//! Locks without scripts: on Valkey, and with the name that Redis has for the command.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::ForceRelease;
use lock_testkit::server::Program;

use crate::setups::native::*;
use crate::setups::steps::*;
use crate::support::fixture::Deployment;
use crate::support::rewriting::rewriting;
use crate::support::*;

/// `None` if Valkey is not installed.
fn valkey() -> Option<RedisServer> {
    Program::Valkey.is_here().then(|| options().start())
}

mod on_a_cluster {
    use futures_util::future::join_all;
    use lock_testkit::server::RedisCluster;

    use super::*;
    use crate::support::fixture::shared;

    /// `None` if Valkey is not installed.
    fn valkey() -> Option<RedisCluster> {
        Program::Valkey.is_here().then(Cluster::start)
    }

    #[tokio::test]
    async fn the_documented_rights_are_needed_and_sufficient() {
        if !Program::Valkey.is_here() {
            return;
        }
        let nodes = &shared::<Cluster>().nodes;
        let urls = nodes.iter().map(|node| node.url_for("locks", "pw"));
        let builder = unpaused(Backend::cluster(urls)).with_native_commands();
        let rights = LEAST_RIGHTS_OF_A_CLUSTER_WITHOUT_SCRIPTS;
        exactly_these_rights_are_needed(rights, nodes, builder).await;
    }

    #[tokio::test]
    async fn locks_are_renewed_and_released_while_their_slot_moves() {
        let Some(cluster) = valkey() else { return };
        let backend = Cluster::client(cluster.urls()).await;
        let keys: Vec<_> = (0..20).map(|n| key(&format!("{{m}}:{n}"))).collect();
        let (mine, theirs) = (owner(), owner());
        for key in &keys {
            acquire(&backend, key, &mine).await;
        }
        let (slot, to) = move_held_locks(&cluster, [&backend; 2], &keys, &mine).await;
        // The response to a release is true.
        for key in &keys[..10] {
            assert!(backend.inspect(key).await.unwrap().is_some());
            still_held(backend.release(key, &mine).await);
            let left = entries(&cluster.nodes[to]);
            assert!(!left.iter().any(|left| left == key.as_str()), "{left:?}");
            let again = backend.release(key, &mine).await;
            assert_eq!(again.unwrap(), Ownership::Absent, "{key}");
        }
        acquire(&backend, &keys[0], &theirs).await;
        let others = backend.release(&keys[0], &mine).await;
        assert_eq!(others.unwrap(), Ownership::Taken);
        cluster.end_move(slot, to);
        for key in &keys[10..] {
            still_held(backend.release(key, &mine).await);
        }
    }

    #[tokio::test]
    async fn a_repeated_release_that_is_redirected_proves_no_loss() {
        let Some(cluster) = valkey() else { return };
        let proxies = proxied(&cluster).await;
        let backend = Cluster::client(proxies.iter().map(Proxy::url).collect()).await;
        let releases = Match::command(["DELIFEQ"]);
        a_redirected_release_proves_no_loss(&cluster, &proxies, &backend, &releases).await;
    }

    #[tokio::test]
    async fn held_locks_are_never_absent_while_their_slot_moves() {
        let Some(cluster) = valkey() else { return };
        let backend = Cluster::client(cluster.urls()).await;
        stay_held_while_their_slot_moves(cluster, &backend).await;
    }

    /// Only the node that the slot leaves knows the holder.
    #[tokio::test]
    async fn a_held_lock_is_not_granted_again_while_its_slot_leaves_a_node_that_cannot_be_reached()
    {
        let Some(cluster) = valkey() else { return };
        let proxies = proxied(&cluster).await;
        let backend = Cluster::client(proxies.iter().map(Proxy::url).collect()).await;
        let (held, mine) = (key("{m}:held"), owner());
        acquire(&backend, &held, &mine).await;
        let (slot, to) = slot_to_move(&cluster, "{m}");
        let from = &proxies[cluster.master_of(slot)];
        cluster.begin_move(slot, to);
        from.refuse_new().await;
        from.reset_all();
        for _ in 0..50 {
            let attempt = attempt(&backend, &held, &owner()).await;
            assert!(!matches!(attempt, Ok(Attempt::Granted(_))), "granted twice");
        }
        from.serve_new().await;
        eventually("it is released", async || {
            matches!(backend.release(&held, &mine).await, Ok(Ownership::Held))
        })
        .await;
    }

    /// The old node still has the subscriptions, and the new one already has the key.
    #[tokio::test]
    async fn waiters_are_woken_behind_a_release_that_is_led_elsewhere() {
        let Some(cluster) = valkey() else { return };
        let backend = Cluster::client(cluster.urls()).await;
        let (key, mine) = (key("k"), owner());
        acquire(&backend, &key, &mine).await;
        let mut wakeup = subscribe(&backend, &key).await;
        let (slot, to) = slot_to_move(&cluster, "k");
        cluster.begin_move(slot, to);
        assert_eq!(cluster.move_keys(slot, to, 100), 1);
        // A waiter that is woken before the release is applied finds the lock busy.
        cluster.nodes[to].cli(&["CLIENT", "PAUSE", "4000", "ALL"]);
        let release = backend.release(&key, &mine);
        let early = timeout(SECOND / 2, wakeup.notified());
        let (released, _) = tokio::join!(release, early);
        still_held(released);
        soon("a wake-up behind the release", wakeup.notified()).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn guards_are_renewed_while_their_slot_moves() {
        let Some(cluster) = valkey() else { return };
        let locks = renewed_often(Locks::new(Cluster::client(cluster.urls()).await));
        let mut guards = Vec::new();
        for n in 0..6 {
            guards.push(locks.lock(format!("{{m}}:{n}")).acquire().await.unwrap());
        }
        let (slot, to) = slot_to_move(&cluster, "{m}");
        cluster.begin_move(slot, to);
        cluster.move_keys(slot, to, 3);
        for _ in 0..2 {
            join_all(guards.iter().map(is_renewed)).await;
        }
        for guard in guards {
            guard.release().await.unwrap();
        }
        for node in &cluster.nodes {
            assert_eq!(entries(node), Vec::<String>::new());
        }
    }
}

#[tokio::test]
async fn no_script_is_ever_sent() {
    let Some(server) = valkey() else { return };
    let backend = native(&server.url()).await;
    let locks = Locks::new(backend.clone()).with_options(lasting());
    let lock = locks.lock("k");
    let guard = lock.acquire().await.unwrap();
    assert!(guard.fencing_token().is_none());
    let (other, mine) = (key("other"), owner());
    acquire(&backend, &other, &mine).await;
    still_held(renew(&backend, &other, &mine, TTL, Renew::AtLeast).await);
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    assert!(lock.status().await.unwrap().is_some());
    for refused in [guard.extend(SECOND).await, guard.renew_for(SECOND).await] {
        let error = refused.unwrap_err();
        assert_matches!(error, LockError::Unsupported { .. });
    }
    guard.release().await.unwrap();
    // The reason is known although nothing else is known of the new holder.
    let ticket = lock.acquire().await.unwrap().into_ticket().await.unwrap();
    for (command, why) in [
        (&["SET", "k", "other-client"][..], LossReason::Taken),
        (&["DEL", "k"], LossReason::Absent),
    ] {
        server.cli(command);
        match locks.resume(&ticket).await {
            Err(LockError::Lost { reason, .. }) => assert_eq!(reason, why),
            other => panic!("{other:?}"),
        }
    }
    let error = backend.force_release(&key("k")).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Unsupported, "{error}");
    for command in ["set", "delifeq"] {
        assert!(calls(&server, command) >= 2, "{command}");
    }
    for command in ["eval", "evalsha", "script|load", "fcall"] {
        assert_eq!(calls(&server, command), 0, "{command}");
    }
}

#[tokio::test]
async fn a_server_without_the_commands_is_an_error_of_the_first_attempt() {
    let mut server = RedisServer::start();
    // Redis has it since 8.4.
    if !format!("{:?}", server.cli(&["DELEX"])).contains("unknown command") {
        server = server_without("DELEX");
    }
    let backend = native(&server.url()).await;
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "DELIFEQ");
    assert_eq!(server.cli(&["DBSIZE"]).integer(), 0);
    let builder = Backend::builder(server.url()).with_native_commands();
    let error = builder.with_replicas(1).connect().await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Unsupported, "{error}");
}

#[tokio::test]
async fn the_documented_rights_are_needed_and_sufficient() {
    let Some(server) = valkey() else { return };
    let rights = LEAST_RIGHTS_WITHOUT_SCRIPTS;
    let url = server.url_for("locks", "pw");
    for url in [url.clone(), format!("{url}?protocol=resp2")] {
        let builder = unpaused(Backend::builder(url)).with_native_commands();
        exactly_these_rights_are_needed(rights, std::slice::from_ref(&server), builder).await;
    }
    server.add_user("locks", "pw", &rights.replace(" &lock:*", ""));
    let (key, mine) = (prefixed("k"), owner());
    let error = attempt(&native(&url).await, &key, &mine).await;
    let channel = "\"lock:{lock:k}:fencelock:wake\"";
    assert_error(&error.unwrap_err(), BackendErrorKind::Permanent, channel);
    acquire(&native(&url).await.without_wakeups(), &key, &mine).await;
    let backend = native(&url).await.without_wakeups();
    still_held(backend.release(&key, &mine).await);
}

/// The check does not delay attempts. Its result is an error of a later one.
#[tokio::test]
async fn a_slow_check_of_rights_does_not_delay_attempts() {
    let Some(server) = valkey() else { return };
    let others = LEAST_RIGHTS_WITHOUT_SCRIPTS.replace(" +subscribe", "");
    server.add_user("locks", "pw", &others);
    let (proxy, gate) = (Proxy::start(server.port()).await, Gate::new());
    let asked = proxy.on(Match::command(["SUBSCRIBE"]));
    let asked = asked.action(Action::hold_request(&gate));
    let backend = native(&proxy.url().replace("redis://", "redis://locks:pw@")).await;
    for n in 0..20 {
        acquire(&backend, &prefixed(&n.to_string()), &owner()).await;
    }
    assert_eq!(asked.count(), 1);
    gate.open();
    let mut error = None;
    eventually("it is named", async || {
        error = attempt(&backend, &prefixed("k"), &owner()).await.err();
        error.is_some()
    })
    .await;
    assert_error(&error.unwrap(), BackendErrorKind::Permanent, "subscribe");
}

#[tokio::test]
async fn out_of_memory_is_a_transient_error_and_releases_go_on() {
    let Some(server) = valkey() else { return };
    let backend = native(&server.url()).await;
    let (held, mine) = (key("held"), owner());
    acquire(&backend, &held, &mine).await;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let attempted = attempt(&backend, &key("other"), &owner()).await;
    let renewed = renew(&backend, &held, &mine, TTL, Renew::AtLeast).await;
    for error in [attempted.unwrap_err(), renewed.unwrap_err()] {
        assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    }
    // A copy of the first attempt still learns that it was granted.
    acquire(&backend, &held, &mine).await;
    still_held(backend.release(&held, &mine).await);
}

/// The client has to connect again, and the server has the other command then.
#[tokio::test]
async fn a_server_with_the_other_delete_command_is_recognized() {
    static IS_RENAMED: AtomicBool = AtomicBool::new(true);
    let Some(server) = valkey() else { return };
    let port = rewriting(&server.url(), |request| {
        if IS_RENAMED.load(Ordering::SeqCst) {
            rename(request);
        }
    });
    let backend = native(&format!("redis://127.0.0.1:{port}")).await;
    let (backend, key, mine) = (backend.without_wakeups(), key("k"), owner());
    acquire(&backend, &key, &mine).await;
    IS_RENAMED.store(false, Ordering::SeqCst);
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    eventually("released by the other command", async || {
        matches!(backend.release(&key, &mine).await, Ok(Ownership::Held))
    })
    .await;
}
