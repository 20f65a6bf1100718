//! What the tests of several deployments do: slots move, servers fail, and users lack permissions.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use lock_testkit::server::RedisCluster;

use crate::support::fixture::ServerGroup;
use crate::support::*;

/// Proxies before all nodes of the cluster. The nodes announce the addresses of the proxies.
pub async fn proxied(cluster: &RedisCluster) -> Vec<Proxy> {
    let mut proxies = Vec::new();
    for node in &cluster.nodes {
        proxies.push(Proxy::start(node.port()).await);
    }
    announce(cluster, proxies.iter().map(Proxy::port).collect()).await;
    proxies
}

/// Makes the nodes tell their clients these ports, one for each node.
pub async fn announce(cluster: &RedisCluster, ports: Vec<u16>) {
    for (node, port) in cluster.nodes.iter().zip(&ports) {
        node.cli(&["CONFIG", "SET", "cluster-announce-port", &port.to_string()]);
    }
    eventually("all nodes know the addresses of the proxies", async || {
        let knows = |node: &RedisServer| {
            let nodes = node.cli(&["CLUSTER", "NODES"]).text();
            ports
                .iter()
                .all(|port| nodes.contains(&format!(":{port}@")))
        };
        cluster.nodes.iter().all(knows)
    })
    .await;
}

/// The slot of `key`, and the index of a node that it can move to.
pub fn slot_to_move(cluster: &RedisCluster, key: &str) -> (u16, usize) {
    let slot = cluster.slot_of(key);
    (slot, (cluster.master_of(slot) + 1) % 3)
}

/// Acquires the lock, which must be free. The grant needs no fencing token.
pub async fn acquire(backend: &Backend, key: &LockKey, owner: &Owner) {
    let answer = attempt(backend, key, owner).await;
    assert_matches!(answer, Ok(Attempt::Granted(_)));
}

/// Renews all locks with one call.
pub async fn renew_all(
    backend: &Backend,
    keys: &[LockKey],
    owner: &Owner,
) -> Vec<Result<Ownership, BackendError>> {
    let renewal = |key| RenewRequest::new(key, owner, TTL, Renew::AtLeast);
    let renewals: Vec<_> = keys.iter().map(renewal).collect();
    backend.renew(&renewals).await
}

pub async fn all_are_held(backend: &Backend, keys: &[LockKey], owner: &Owner) {
    for (key, answer) in keys.iter().zip(renew_all(backend, keys, owner).await) {
        assert_eq!(answer.unwrap(), Ownership::Held, "{key}");
    }
}

/// The response to a request while a slot moves or a server fails. Such a request may fail, but not
/// for good.
pub fn unless_delayed<T>(answer: Result<T, BackendError>) -> Option<T> {
    let check = |error: BackendError| {
        assert_ne!(error.kind(), BackendErrorKind::Permanent, "{error}");
    };
    answer.map_err(check).ok()
}

/// Moves all keys of the slot of these locks, and returns the slot and its new node. The caller
/// ends the move. On the way, the locks are renewed, and no other client gets them.
pub async fn move_held_locks(
    cluster: &RedisCluster,
    [backend, other]: [&Backend; 2],
    keys: &[LockKey],
    mine: &Owner,
) -> (u16, usize) {
    let (slot, to) = slot_to_move(cluster, keys[0].as_str());
    cluster.begin_move(slot, to);
    loop {
        all_are_held(backend, keys, mine).await;
        for key in keys {
            match attempt(other, key, &owner()).await {
                Ok(answer) => assert_matches!(answer, Attempt::Busy(_), "{key}: {answer:?}"),
                // A script needs the lock and its counter, which may be on two nodes.
                Err(error) => {
                    assert!(other.capabilities().fencing, "{error}");
                    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
                }
            }
        }
        if cluster.move_keys(slot, to, 7) == 0 {
            return (slot, to);
        }
    }
}

/// How many clients have subscribed to a channel of this node of a cluster.
fn shard_subscribers(node: &RedisServer, channel: &str) -> i64 {
    let subscribers = node.cli(&["PUBSUB", "SHARDNUMSUB", channel]);
    subscribers.array()[1].integer()
}

/// Locks, their fencing counters and their waiters move with their slot.
pub async fn locks_move_with_their_slot(cluster: &RedisCluster, clients: [&Backend; 2]) {
    let [backend, other] = clients;
    let keys: Vec<_> = (0..20).map(|n| key(&format!("{{m}}:{n}"))).collect();
    let (mine, mut last) = (owner(), 0);
    for key in &keys {
        last = last.max(take(backend, key, &mine).await.first().get());
    }
    let mut wakeup = subscribe(backend, &keys[1]).await;
    let (slot, to) = move_held_locks(cluster, clients, &keys, &mine).await;
    // A free lock. Neither node has its counter.
    match attempt(backend, &key("{m}:free"), &mine).await {
        Ok(answer) => assert_matches!(answer, Attempt::Granted(_)),
        Err(error) => assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}"),
    }
    still_held(backend.release(&keys[0], &mine).await);
    cluster.end_move(slot, to);
    all_are_held(backend, &keys[1..], &mine).await;
    while shard_subscribers(&cluster.nodes[to], "{m}:1:fencelock:tag:wake") == 0 {
        soon("a wake-up until it has moved", wakeup.notified()).await;
    }
    for key in &keys[1..] {
        still_held(backend.release(key, &mine).await);
    }
    soon("a wake-up from the new node", wakeup.notified()).await;
    let next = take(other, &keys[1], &owner()).await.first().get();
    assert!(next > last);
}

/// Moves the slot of some held locks from node to node, one key at a time, while they are renewed
/// and others are taken and released. Nothing that is held is ever "absent".
pub async fn stay_held_while_their_slot_moves(cluster: RedisCluster, backend: &Backend) {
    let keys: Vec<_> = (0..10).map(|n| key(&format!("{{m}}:{n}"))).collect();
    let mine = owner();
    for key in &keys {
        acquire(backend, key, &mine).await;
    }
    let (cluster, moved) = (Arc::new(cluster), Arc::new(AtomicU32::new(0)));
    let moves = RepeatingThread::start(Duration::ZERO, {
        let (cluster, moved) = (Arc::clone(&cluster), Arc::clone(&moved));
        move || {
            let (slot, to) = slot_to_move(&cluster, "{m}");
            cluster.begin_move(slot, to);
            while cluster.move_keys(slot, to, 1) > 0 {}
            cluster.end_move(slot, to);
            moved.fetch_add(1, Ordering::SeqCst);
        }
    });
    let is_held = |answer: Result<Ownership, BackendError>| {
        let answer = unless_delayed(answer);
        assert_matches!(answer, None | Some(Ownership::Held));
    };
    let (mut rounds, mut released) = (0, 0);
    eventually("six moves and three releases", async || {
        let renewed = renew_all(backend, &keys, &mine).await;
        renewed.into_iter().for_each(is_held);
        rounds += 1;
        // Not so many that their counters make a move take long.
        let (free, mine) = (key(&format!("{{m}}:free:{}", rounds % 7)), owner());
        if let Ok(Attempt::Granted(_)) = attempt(backend, &free, &mine).await {
            is_held(backend.release(&free, &mine).await);
            released += 1;
        }
        moved.load(Ordering::SeqCst) >= 6 && released >= 3
    })
    .await;
    drop(moves);
    for key in &keys {
        still_held(backend.release(key, &mine).await);
    }
}

/// The first copy of a release is applied, and its reply is lost. The second copy is redirected to
/// a node that has no entry.
pub async fn a_redirected_release_proves_no_loss(
    cluster: &RedisCluster,
    proxies: &[Proxy],
    backend: &Backend,
    releases: &Match,
) {
    let (key, slot) = (key("k"), cluster.slot_of("k"));
    let proxy = &proxies[cluster.master_of(slot)];
    for reply in [
        // So that the server knows the scripts.
        None,
        Some(format!("MOVED {slot} {}", proxy.address())),
        Some(format!("ASK {slot} {}", proxy.address())),
        Some("TRYAGAIN Multiple keys request during rehashing of slot".to_owned()),
    ] {
        let mine = owner();
        acquire(backend, &key, &mine).await;
        let Some(reply) = reply else {
            still_held(backend.release(&key, &mine).await);
            continue;
        };
        proxy.clear();
        let lost = Action::cut_after_forwarding();
        let _ = proxy.on(releases.clone()).action(lost);
        let redirected = Action::inject(format!("-{reply}\r\n"));
        let _ = proxy.on(releases.clone()).nth(2).action(redirected);
        let error = backend.release(&key, &mine).await.unwrap_err();
        assert!(error.may_have_been_applied(), "{reply}: {error}");
    }
}

/// The server of a lock fails. Its replica takes over with the lock, the fencing counter and the
/// waiter.
pub async fn locks_outlive_their_server(
    mut group: impl ServerGroup,
    backend: Backend,
    fail: impl FnOnce(&mut RedisServer),
) {
    let (key, mine) = (key("k"), owner());
    let first = take(&backend, &key, &mine).await;
    let mut wakeup = subscribe(&backend, &key).await;
    eventually("the replica has the lock and its counter", async || {
        let servers = group.servers().into_iter();
        let sizes = servers.map(|server| server.cli(&["DBSIZE"]).integer());
        sizes.filter(|size| *size == 2).count() == 2
    })
    .await;
    let failed = group.place_of("k");
    fail(group.servers_mut()[failed]);
    eventually("renewed at the successor", async || {
        let renewed = renew(&backend, &key, &mine, TTL, Renew::AtLeast).await;
        unless_delayed(renewed) == Some(Ownership::Held)
    })
    .await;
    soon("a wake-up, in doubt", wakeup.notified()).await;
    let is_subscribed = || {
        let mut others = group.servers();
        others.remove(failed);
        others.iter().any(|server| {
            let sharded = shard_subscribers(server, "{k}:fencelock:wake");
            subscribers(server, "k") + sharded > 0
        })
    };
    while !is_subscribed() {
        soon("a wake-up until it has moved", wakeup.notified()).await;
    }
    still_held(backend.release(&key, &mine).await);
    soon("a wake-up from the successor", wakeup.notified()).await;
    let next = take(&backend, &key, &owner()).await;
    assert!(next.first() > first.last());
}

/// The user `locks`, with which `builder` connects, needs all of these permissions and no others.
/// The first error names a missing one.
pub async fn exactly_these_rights_are_needed(
    rights: &str,
    servers: &[RedisServer],
    builder: BackendBuilder,
) {
    for (missing, others) in each_missing(rights) {
        for server in servers {
            // EVAL is needed where the script is not known.
            server.cli(&["SCRIPT", "FLUSH"]);
            server.add_user("locks", "pw", &others);
        }
        let connecting = Box::pin(builder.clone().connect());
        first_use_names_missing_right(missing, rights, connecting).await;
        for server in servers {
            let left = server.cli(&["KEYS", "lock:*"]);
            assert!(left.array().is_empty(), "{missing}: {left:?}");
        }
    }
    for server in servers {
        server.add_user("locks", "pw", &format!("{rights} {RIGHTS_TO_ASK}"));
        server.cli(&["ACL", "LOG", "RESET"]);
    }
    let (backend, mine) = (builder.connect().await.unwrap(), owner());
    for name in ["a", "b", "c", "d"] {
        let key = prefixed(name);
        let mut wakeup = subscribe(&backend, &key).await;
        acquire(&backend, &key, &mine).await;
        busy(attempt(&backend, &key, &owner()).await);
        still_held(renew(&backend, &key, &mine, TTL, Renew::AtLeast).await);
        assert!(backend.inspect(&key).await.unwrap().is_some());
        still_held(backend.release(&key, &mine).await);
        soon("a wake-up", wakeup.notified()).await;
    }
    for server in servers {
        assert_eq!(all_refusals(server), Vec::<String>::new());
    }
}
