//! Redis Cluster: locks wherever their key lies, also while its slot moves or a node does not
//! respond.

use futures_util::future::join_all;
use lock_core::ForceRelease;
use lock_testkit::server::RedisCluster;

use crate::setups::cluster::Cluster;
use crate::setups::steps::*;
use crate::support::fixture::{Deployment, shared};
use crate::support::*;

/// A client of the cluster with these nodes, for a test that is not about connecting.
async fn cluster_client(nodes: impl IntoIterator<Item = String>) -> Backend {
    let connecting = unpaused(Backend::cluster(nodes)).connect();
    connecting.await.unwrap()
}

async fn client() -> Backend {
    Cluster::client(shared::<Cluster>().urls()).await
}

#[tokio::test]
async fn locks_of_all_nodes_are_listed() {
    let client = client().await;
    let locks = Locks::new(client.clone()).with_options(lasting());
    let locks = locks.with_prefix("listed:");
    let mut guards = Vec::new();
    for name in 'a'..'k' {
        guards.push(locks.lock(name.to_string()).try_acquire().await.unwrap());
    }
    let listed = listing::list(&client, "listed:").await;
    let numbered = listed.iter().filter(|(_, token)| token.is_some());
    assert_eq!((listed.len(), numbered.count()), (10, 10), "{listed:?}");

    // A node rejects one request for the keys of these released locks, which are in many slots.
    for number in 0..100 {
        works(&locks.lock(format!("released:{number}"))).await;
    }
    let mut all = client.list("", usize::MAX).await.unwrap();
    all.retain(|(key, _)| key.prefix() == "listed:");
    assert_eq!(all.len(), 10, "{all:?}");
}

#[tokio::test]
async fn a_key_is_refused_if_its_counter_would_be_in_another_slot() {
    let backend = client().await;
    for name in ["a}b", "a{}b", "a{}{b}"] {
        let (key, mine) = (key(name), owner());
        let wakeups = backend.wakeups().unwrap();
        for error in [
            attempt(&backend, &key, &mine).await.unwrap_err(),
            backend.release(&key, &mine).await.unwrap_err(),
            backend.inspect(&key).await.unwrap_err(),
            wakeups.subscribe(&key, None).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
        }
        assert!(!exists(shared::<Cluster>().server_of(name), name));
    }
    for name in ["a{b", "a{b}c}", "a}{b}"] {
        let (key, mine) = (key(name), owner());
        take(&backend, &key, &mine).await;
        still_held(backend.release(&key, &mine).await);
    }
}

#[tokio::test]
async fn a_node_says_whether_it_may_evict_locks() {
    assert_eq!(client().await.may_evict().await.unwrap(), Some(false));
}

#[tokio::test]
async fn many_renewals_of_one_slot_are_several_requests() {
    let (backend, mine) = (client().await, owner());
    let keys: Vec<_> = (0..300).map(|n| key(&format!("{{same}}:{n}"))).collect();
    for key in &keys {
        take(&backend, key, &mine).await;
    }
    let server = shared::<Cluster>().server_of("{same}");
    let before = calls(server, "evalsha");
    all_are_held(&backend, &keys, &mine).await;
    // Other cases may run at the same time.
    let requests = calls(server, "evalsha") - before;
    assert!(requests >= 2, "{requests}");
}

#[tokio::test]
async fn locks_and_waiters_move_with_their_slot() {
    let cluster = RedisCluster::start();
    let backend = cluster_client(cluster.urls()).await;
    let other = cluster_client(cluster.urls()).await;
    locks_move_with_their_slot(&cluster, [&backend, &other]).await;
}

/// `ASKING` allows the next request only.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_request_comes_between_asking_and_the_request_that_it_allows() {
    let cluster = RedisCluster::start();
    let backend = cluster_client(cluster.urls()).await;
    let (slot, to) = slot_to_move(&cluster, "{m}");
    // All requests go to one node.
    let moving = (0..4).map(|n| format!("{{m}}:{n}"));
    let names = moving.chain(names_on(&cluster, to).take(4));
    let keys: Vec<_> = names.map(|name| key(&name)).collect();
    let mine = owner();
    for key in &keys {
        take(&backend, key, &mine).await;
    }
    cluster.begin_move(slot, to);
    while cluster.move_keys(slot, to, 100) > 0 {}
    let mut calls = JoinSet::new();
    for key in keys {
        let (backend, mine) = (backend.clone(), mine.clone());
        calls.spawn(async move {
            for _ in 0..1000 {
                still_held(renew(&backend, &key, &mine, TTL, Renew::AtLeast).await);
            }
        });
    }
    calls.join_all().await;
    let errors = cluster.nodes[to].cli(&["INFO", "errorstats"]).text();
    assert!(!errors.contains("errorstat_MOVED"), "{errors}");
}

/// As after a firewall has forgotten all connections.
#[tokio::test]
async fn unresponsive_connections_to_all_nodes_are_replaced() {
    let cluster = RedisCluster::start();
    let proxies = proxied(&cluster).await;
    let backend = impatient(Backend::cluster([proxies[0].url()]), 2 * SECOND).await;
    let (key, mine) = (key("k"), owner());
    eventually("it is taken", async || {
        attempt(&backend, &key, &mine).await.is_ok()
    })
    .await;
    proxies.iter().for_each(Proxy::blackhole);
    eventually("renewed over a new connection", async || {
        // The caller gives up before the client does.
        let renewal = renew(&backend, &key, &mine, TTL, Renew::AtLeast);
        matches!(timeout(SECOND, renewal).await, Ok(Ok(Ownership::Held)))
    })
    .await;
}

#[tokio::test]
async fn an_unresponsive_subscription_to_a_node_is_replaced_once() {
    let cluster = RedisCluster::start();
    let proxies = proxied(&cluster).await;
    let backend = impatient(Backend::cluster([proxies[0].url()]), SECOND).await;
    let (wakeups, k, mut wakeup) = (backend.wakeups().unwrap(), key("k"), None);
    eventually("a subscription", async || {
        wakeup = wakeups.subscribe(&k, None).await.ok();
        wakeup.is_some()
    })
    .await;
    let mut wakeup = wakeup.unwrap();
    let proxy = &proxies[cluster.master_of(cluster.slot_of("k"))];
    proxy.blackhole();
    // The connection is checked every 5 s.
    jump_ahead(6 * SECOND).await;
    soon("a wake-up, to be safe", wakeup.notified()).await;
    eventually("messages over a new connection", async || {
        let server = cluster.server_of("k");
        server.cli(&["SPUBLISH", "{k}:fencelock:wake", ""]);
        timeout(100 * MS, wakeup.notified()).await.is_ok()
    })
    .await;
    let before = proxy.connections();
    sleep(SECOND).await;
    // A busy machine may miss another check.
    let opened = proxy.connections() - before;
    assert!(opened < 5, "{opened} connections within a second");
}

#[tokio::test]
async fn an_unresponsive_node_delays_no_call_and_no_waiter_at_the_others() {
    let cluster = RedisCluster::start();
    let builder = unpaused(Backend::cluster(cluster.urls())).with_response_timeout(LASTING);
    let (backend, mine) = (builder.connect().await.unwrap(), owner());
    let [silent, other] = [0, 1].map(|node| names_on(&cluster, node).next().unwrap());
    let beside = |name: &str, n| key(&format!("{{{name}}}:{n}"));
    let (held, released) = (key(&other), key(&silent));
    take(&backend, &held, &mine).await;
    take(&backend, &released, &mine).await;
    // So that there is a connection.
    let _connected = subscribe(&backend, &released).await;
    cluster.nodes[0].pause();
    let release = Handle::current().spawn({
        let (backend, mine) = (backend.clone(), mine.clone());
        async move { backend.release(&released, &mine).await }
    });
    let subscription = Handle::current().spawn({
        let (backend, key) = (backend.clone(), beside(&silent, 0));
        async move { subscribe(&backend, &key).await }
    });
    for _ in 0..100 {
        still_held(renew(&backend, &held, &mine, TTL, Renew::AtLeast).await);
        sleep(MS).await;
    }
    let mut waiting = Vec::new();
    for n in 0..3 {
        let key = beside(&other, n);
        let wakeup = subscribe(&backend, &key).await;
        waiting.push((key, wakeup));
        for (key, wakeup) in &mut waiting {
            take(&backend, key, &mine).await;
            backend.release(key, &mine).await.unwrap();
            soon("a wake-up", wakeup.notified()).await;
        }
    }
    assert!(!release.is_finished() && !subscription.is_finished());
    cluster.nodes[0].resume();
    still_held(soon("an answer", release).await.unwrap());
    soon("an answer", subscription).await.unwrap();
}

/// Locks are renewed together, and some of them are at the node that does not respond.
#[tokio::test]
async fn locks_on_other_nodes_are_renewed_while_one_node_does_not_answer() {
    let cluster = RedisCluster::start();
    let backend = impatient(Backend::cluster(cluster.urls()), SECOND).await;
    let locks = renewed_often(Locks::new(backend.clone()));
    let mut held = Vec::new();
    for n in 0..120 {
        held.push(locks.lock(format!("held:{n}")).acquire().await.unwrap());
    }
    let node_of = |guard: &LockGuard| cluster.master_of(cluster.slot_of(guard.key().as_str()));
    let (silent, others): (Vec<_>, Vec<_>) =
        held.into_iter().partition(|guard| node_of(guard) == 0);
    cluster.nodes[0].pause();
    for _ in 0..3 {
        join_all(others.iter().map(is_renewed)).await;
    }
    cluster.nodes[0].resume();
    for guard in silent.into_iter().chain(others) {
        let key = guard.key().clone();
        eventually("each can be released", async || {
            // The node may have released it for a call that was given up.
            backend.inspect(&key).await.is_ok()
        })
        .await;
        if let Err(error) = guard.release().await {
            assert!(is_unknown(&error), "{error}");
        }
    }
}

#[tokio::test]
async fn a_cluster_works_without_the_only_seed_node() {
    let cluster = RedisCluster::start();
    let backend = cluster_client([cluster.nodes[0].url()]).await;
    let locks = renewed_often(Locks::new(backend));
    let names = names_on(&cluster, 1).take(10);
    let names: Vec<_> = names.chain(names_on(&cluster, 2).take(10)).collect();
    let mut held = Vec::new();
    for name in names.iter().step_by(2) {
        held.push(locks.lock(name).acquire().await.unwrap());
    }
    let moved = cluster.slot_of(&names[1]).to_string();

    cluster.nodes[0].pause();
    // So that the client has to connect again, and to find out where a slot is.
    for node in &cluster.nodes[1..] {
        node.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    let id = cluster.nodes[2].cli(&["CLUSTER", "MYID"]).text();
    for node in [2, 1] {
        let reply = cluster.nodes[node].cli(&["CLUSTER", "SETSLOT", &moved, "NODE", &id]);
        assert_eq!(reply.text(), "OK");
    }
    for name in names.iter().skip(1).step_by(2) {
        works(&locks.lock(name)).await;
    }
    join_all(held.iter().map(is_renewed)).await;
    for guard in held {
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn held_locks_are_never_absent_while_their_slot_moves() {
    let cluster = RedisCluster::start();
    let backend = cluster_client(cluster.urls()).await;
    stay_held_while_their_slot_moves(cluster, &backend).await;
}

#[tokio::test]
async fn a_cluster_over_resp2_has_no_wakeups() {
    let url = format!("{}?protocol=resp2", shared::<Cluster>().nodes[1].url());
    let backend = cluster_client([url]).await;
    assert!(backend.wakeups().is_none() && !backend.capabilities().wakeups);
    let (key, mine) = (LockKey::with_prefix("resp2:", "k").unwrap(), owner());
    take(&backend, &key, &mine).await;
    still_held(backend.release(&key, &mine).await);
}

#[tokio::test]
async fn the_documented_rights_are_needed_and_sufficient_on_a_cluster() {
    let cluster = RedisCluster::start();
    let urls = cluster.nodes.iter().map(|node| node.url_for("locks", "pw"));
    let rights = LEAST_RIGHTS_OF_A_CLUSTER;
    let builder = unpaused(Backend::cluster(urls));
    exactly_these_rights_are_needed(rights, &cluster.nodes, builder).await;
}

#[tokio::test]
async fn connecting_to_a_single_node_of_a_cluster_is_an_error_with_advice() {
    let (cluster, mine) = (shared::<Cluster>(), owner());
    let [here, elsewhere] = [0, 1].map(|node| names_on(cluster, node).next().unwrap());
    let keys = [&here, &elsewhere].map(|name| key(&format!("{{{name}}}:alone")));
    let url = cluster.nodes[0].url();
    for url in [url.clone(), format!("{url}?protocol=resp2")] {
        let backend = connected(url).await;
        let [here, elsewhere] = &keys;
        let mut wakeup = subscribe(&backend, here).await;
        take(&backend, here, &mine).await;
        let mut errors = errors_of_all_calls(&backend, elsewhere, &mine).await;
        let renewed = renew_all(&backend, &keys, &mine).await;
        let [Ok(Ownership::Held), Err(error)] = &renewed[..] else {
            panic!("{renewed:?}");
        };
        errors.push(error.clone());
        for error in errors {
            assert_error(&error, BackendErrorKind::Permanent, "redis-cluster://");
        }
        still_held(backend.release(here, &mine).await);
        soon("a wake-up", wakeup.notified()).await;
        // A retry cannot help.
        let lock = Locks::new(backend).lock(elsewhere.as_str());
        let error = soon("an answer", lock.acquire()).await.unwrap_err();
        assert!(!error.is_retryable(), "{error}");
    }
}

#[tokio::test]
async fn wrong_credentials_and_invalid_urls_are_errors_without_secrets() {
    let url = shared::<Cluster>().nodes[0].url_for("unknown", "very-secret");
    let connecting = unpaused(Backend::cluster([url])).connect();
    let error = connecting.await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    assert!(!printed(&error).contains("very-secret"), "{error:?}");
    let socket = format!("redis+unix://{}", absent_socket().display());
    for seeds in [vec![], vec!["nonsense"], vec![&socket]] {
        let error = Backend::cluster(seeds).connect().await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
    }
    let unreachable = Backend::cluster([format!("redis://{}", closed())]);
    let error = unreachable.connect().await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_password_is_a_permanent_error() {
    let cluster = RedisCluster::start();
    for node in &cluster.nodes {
        node.add_user("locks", "pw", "~* &* +@all");
    }
    let urls = cluster.nodes.iter().map(|node| node.url_for("locks", "pw"));
    let lock = Locks::new(cluster_client(urls).await).lock("k");
    let lock = lock.with_options(lasting());
    works(&lock).await;
    for node in &cluster.nodes {
        node.cli(&["ACL", "SETUSER", "locks", "resetpass", ">other"]);
        node.cli(&["CLIENT", "KILL", "USER", "locks"]);
    }
    let error = soon("a refusal", lock.with_wait(2 * SECOND).acquire())
        .await
        .unwrap_err();
    assert!(!error.is_retryable(), "{error:?}");
    assert!(error.to_string().contains("credentials"), "{error}");
}

/// Calls `ask` twice, because the first reply is lost: the client reports an unknown outcome, and
/// the caller sends the request again.
async fn sent_again<T>(
    proxy: &Proxy,
    key: &LockKey,
    mut ask: impl AsyncFnMut() -> Result<T, BackendError>,
) -> T {
    proxy.clear();
    let requests = proxy.on(Match::command(["EVALSHA"]).key(key.as_str()));
    let requests = requests.action(Action::cut_after_forwarding());
    let Err(error) = ask().await else {
        panic!("the client sent it again");
    };
    assert!(error.may_have_been_applied(), "{error}");
    let answer = ask().await.unwrap();
    assert!(requests.count() >= 2, "it was not sent again");
    answer
}

#[tokio::test]
async fn a_repeated_request_is_applied_once() {
    let cluster = RedisCluster::start();
    let proxies = proxied(&cluster).await;
    let backend = cluster_client([proxies[0].url()]).await;
    let mine = owner();
    // So that the scripts are known, and what is cut is EVALSHA.
    let warm = key("{k}:first");
    take(&backend, &warm, &mine).await;
    still_held(renew(&backend, &warm, &mine, TTL, Renew::AtLeast).await);
    still_held(backend.release(&warm, &mine).await);
    let node = cluster.master_of(cluster.slot_of("{k}"));
    let (server, proxy) = (&cluster.nodes[node], &proxies[node]);
    for n in 0..10 {
        let key = key(&format!("{{k}}:{n}"));
        let acquire = async || attempt(&backend, &key, &mine).await;
        let first = granted(Ok(sent_again(proxy, &key, acquire).await));
        // The one grant that stands at the server is the one that the client received.
        let counter = server.cli(&["GET", &format!("{}:fencelock:tag:fence", key.as_str())]);
        assert_eq!(counter.text(), first.last().get().to_string());
        assert_eq!(server.cli(&["GET", key.as_str()]).text(), mine.expose());

        let renewal = async || renew(&backend, &key, &mine, TTL, Renew::AtLeast).await;
        let renewed = sent_again(proxy, &key, renewal).await;
        assert_eq!(renewed, Ownership::Held);

        // The first copy freed it, and the second finds nothing.
        let release = async || backend.release(&key, &mine).await;
        let released = sent_again(proxy, &key, release).await;
        assert_eq!(released, Ownership::Absent);
        assert!(!exists(server, key.as_str()));
    }
}

#[tokio::test]
async fn a_repeated_release_that_is_redirected_proves_no_loss() {
    let cluster = RedisCluster::start();
    let proxies = proxied(&cluster).await;
    let backend = cluster_client([proxies[0].url()]).await;
    a_redirected_release_proves_no_loss(&cluster, &proxies, &backend, &Match::release()).await;
}

/// The first copy has taken the lock. The second one is redirected to a node that does not know the
/// script, and then rejects its source.
#[tokio::test]
async fn a_repeated_attempt_that_is_redirected_may_have_been_applied() {
    let cluster = RedisCluster::start();
    let proxies = proxied(&cluster).await;
    let backend = cluster_client([proxies[0].url()]).await;
    round_trip(&backend).await;
    // Only after a pause is an attempt sent again.
    jump_ahead(6 * SECOND).await;
    let slot = cluster.slot_of("k");
    let proxy = &proxies[cluster.master_of(slot)];
    let moved = format!("-MOVED {slot} {}\r\n", proxy.address());
    for (n, action) in [
        (1, Action::cut_after_forwarding()),
        (2, Action::inject(moved)),
        (3, Action::inject("-NOSCRIPT No matching script.\r\n")),
        (4, Action::inject("-CLUSTERDOWN The cluster is down\r\n")),
    ] {
        let _ = proxy.on(Match::acquire()).nth(n).action(action);
    }
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Unknown, "CLUSTERDOWN");
}

/// No request fails meanwhile, because the old addresses still work.
#[tokio::test]
async fn new_addresses_of_the_nodes_are_learned_while_the_cluster_is_in_use() {
    let cluster = RedisCluster::start();
    let old = proxied(&cluster).await;
    let backend = cluster_client([old[0].url()]).await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    let new = proxied(&cluster).await;
    let node = cluster.master_of(cluster.slot_of("k"));
    jump_ahead(61 * SECOND).await;
    eventually("a renewal at the new address", async || {
        still_held(renew(&backend, &key, &mine, TTL, Renew::AtLeast).await);
        new[node].connections() > 0
    })
    .await;
}

#[test]
fn a_cluster_can_be_used_by_one_runtime_after_the_other() {
    let cluster = RedisCluster::start();
    let urls = cluster.urls();
    let servers: Vec<_> = cluster.nodes.iter().collect();
    runtimes::works_on_one_runtime_after_the_other(&servers, async move || {
        cluster_client(urls).await
    });
}

#[test]
fn a_cluster_can_be_used_by_many_runtimes_at_once() {
    runtimes::works_on_many_runtimes_at_once(client);
}

#[test]
fn a_cluster_works_beside_a_runtime_that_is_not_polled() {
    runtimes::works_beside_a_runtime_that_is_not_polled(client);
}

#[test]
fn a_waiter_on_a_cluster_is_woken_after_its_runtime_has_ended() {
    runtimes::wakes_a_waiter_after_its_runtime_has_ended(client);
}

/// Each slot is a request of its own, and all of them need the new slot map.
#[tokio::test]
async fn one_call_renews_the_locks_of_many_slots_after_a_failover() {
    let mut cluster = RedisCluster::start_with_replicas();
    let backend = cluster_client(cluster.urls()).await;
    let names = names_on(&cluster, 0).take(10);
    let keys: Vec<_> = names.map(|name| key(&name)).collect();
    let (slot, mine) = (cluster.slot_of(keys[0].as_str()), owner());
    for key in &keys {
        take(&backend, key, &mine).await;
    }
    eventually("the replica has the locks and their counters", async || {
        cluster.nodes[3].cli(&["DBSIZE"]).integer() == 20
    })
    .await;
    cluster.nodes[0].stop();
    // So that the client knows that the node is gone.
    renew_all(&backend, &keys, &mine).await;
    let successor = cluster.wait_for_failover(slot, 0);
    eventually("the successor serves its slots", async || {
        let info = successor.cli(&["CLUSTER", "INFO"]).text();
        info.contains("cluster_state:ok")
    })
    .await;
    all_are_held(&backend, &keys, &mine).await;
}

#[tokio::test]
async fn an_unresponsive_master_is_replaced_by_its_successor() {
    let cluster = RedisCluster::start_with_replicas();
    let backend = impatient(Backend::cluster(cluster.urls()), 5 * SECOND).await;
    locks_outlive_their_server(cluster, backend, |master| master.pause()).await;
}

#[tokio::test]
async fn a_late_grant_of_a_former_primary_does_not_count() {
    let cluster = RedisCluster::start_with_replicas();
    let backend = unpaused(Backend::cluster(cluster.urls()))
        .connect()
        .await
        .unwrap();
    let lock = Locks::new(backend.clone()).lock("k");
    lock.acquire().await.unwrap().release().await.unwrap();
    let (old, me) = (cluster.server_of("k"), owner());
    old.pause();
    let late = backend.try_acquire(lock_core::AcquireRequest::new(lock.key(), &me, 60 * SECOND));
    let (late, guard) = tokio::join!(biased; late, async {
        let guard = lock.clone().with_wait(60 * SECOND).acquire().await;
        old.resume();
        guard.unwrap()
    });
    assert!(guard.is_held());
    assert!(
        !matches!(late, Ok(lock_core::Attempt::Granted(_))),
        "{late:?}"
    );
}
