//! Concurrent grants share a `WAIT`, and each still counts only when a replica has it.

use futures_util::future::join_all;
use lock_testkit::proxy::Matched;
use lock_testkit::server::RedisReplicas;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::task::JoinHandle;

use crate::setups::replicas::builder;
use crate::support::*;

type Attempting = JoinHandle<Result<Attempt, BackendError>>;

/// The script that precedes `WAIT`. Its only argument is the owner.
fn settle() -> Match {
    Match::script(|keys, arguments| keys.len() == 2 && arguments.len() == 1)
}

fn start_attempt(backend: &Backend, name: &str, ttl: Duration) -> Attempting {
    let backend = backend.clone();
    let key = key(name);
    Handle::current().spawn(async move {
        let owner = owner();
        let request = AcquireRequest::new(&key, &owner, ttl);
        backend.try_acquire(request).await
    })
}

async fn result_of(attempting: Attempting) -> Result<Attempt, BackendError> {
    soon("the attempt's result", attempting).await.unwrap()
}

/// A primary with one replica, and a client behind a proxy.
struct Stage {
    pair: RedisReplicas,
    proxy: Proxy,
    backend: Backend,
}

impl Stage {
    /// The server knows the scripts, and the client's connections are open.
    async fn start() -> Self {
        let pair = RedisReplicas::start(1);
        let proxy = Proxy::start(pair.primary.port()).await;
        let backend = builder(&proxy.url(), 1).connect().await.unwrap();
        round_trip(&backend).await;
        Self {
            pair,
            proxy,
            backend,
        }
    }

    /// Starts an attempt whose `WAIT` has no reply until the gate opens. The replica has this
    /// grant.
    async fn block(&self) -> (Attempting, Gate) {
        let gate = Gate::new();
        let before = calls(&self.pair.primary, "wait");
        let wait = self.proxy.on(Match::command(["WAIT"]));
        let _ = wait.action(Action::hold_replies(&gate));
        let blocker = start_attempt(&self.backend, "blocker", LASTING);
        eventually("the server has finished WAIT", async || {
            calls(&self.pair.primary, "wait") > before && !self.is_waiting()
        })
        .await;
        (blocker, gate)
    }

    /// Starts attempts, and returns when the client knows that the primary has granted them.
    async fn queue<const N: usize>(&self, locks: [(&str, Duration); N]) -> [Attempting; N] {
        let attempts = locks.map(|(name, ttl)| start_attempt(&self.backend, name, ttl));
        let all_exist = || {
            let mut names = locks.iter().map(|(name, _)| name);
            names.all(|name| exists(&self.pair.primary, name))
        };
        eventually("the primary has the grants", async || all_exist()).await;
        // Replies arrive in order.
        self.backend.inspect(&key("other")).await.unwrap();
        attempts
    }

    fn is_waiting(&self) -> bool {
        let clients = self.pair.primary.cli(&["INFO", "clients"]).text();
        clients.contains("blocked_clients:1")
    }

    fn count_waits(&self) -> Matched {
        self.proxy.on(Match::command(["WAIT"])).count()
    }
}

#[tokio::test]
async fn concurrent_attempts_are_all_granted_once_a_distant_replica_has_them() {
    let pair = RedisReplicas::start(1);
    let replica = &pair.replicas[0];
    let link = TcpProxy::start(pair.primary.port());
    replica.cli(&["REPLICAOF", "127.0.0.1", &link.port().to_string()]);
    pair.wait_until_linked();
    link.set_delay(50 * MS);
    let backend = builder(&pair.primary.url(), 1).connect().await.unwrap();
    let locks = Locks::new(backend).with_options(lasting());

    let mut attempts = JoinSet::new();
    for n in 0..500 {
        let lock = locks.lock(format!("k{n}"));
        attempts.spawn(async move { lock.try_acquire().await.unwrap() });
    }
    let mut guards = Vec::new();
    while let Some(first) = attempts.join_next().await {
        // One request checks all new grants, so that the check gives the replica no extra time.
        let others = std::iter::from_fn(|| attempts.try_join_next());
        let new: Vec<_> = others.chain([first]).map(Result::unwrap).collect();
        let mut command = vec!["EXISTS"];
        command.extend(new.iter().map(|guard| guard.key().as_str()));
        let replicated = usize::try_from(replica.cli(&command).integer()).unwrap();
        assert_eq!(replicated, new.len());
        guards.extend(new);
    }
    let waits = calls(&pair.primary, "wait");
    assert!(
        waits < 100,
        "{waits} times WAIT for {} grants",
        guards.len()
    );
}

#[tokio::test]
async fn a_wait_confirms_no_grant_that_arrived_during_it() {
    let stage = Stage::start().await;
    let (blocker, gate) = stage.block().await;
    stage.pair.replicas[0].pause();
    let names = ["a", "b", "c"];
    let late = stage.queue(names.map(|name| (name, 10 * SECOND))).await;
    gate.open();
    granted(result_of(blocker).await);
    for (name, attempting) in names.into_iter().zip(late) {
        let error = result_of(attempting).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "replicas had it");
        assert!(!exists(&stage.pair.primary, name));
    }
}

#[tokio::test]
async fn a_dropped_attempt_and_a_lost_entry_do_not_harm_the_other_grants_of_their_wait() {
    let stage = Stage::start().await;
    let (blocker, gate) = stage.block().await;
    stage.pair.replicas[0].pause();
    // The first grant of a batch is dropped, because a simple design would let it send the request.
    let [dropped] = stage.queue([("dropped", LASTING)]).await;
    let [lost, a, b] = stage
        .queue(["lost", "a", "b"].map(|name| (name, LASTING)))
        .await;
    stage.pair.primary.cli(&["DEL", "lost"]);
    let waits = stage.count_waits();
    gate.open();
    granted(result_of(blocker).await);
    eventually("the shared WAIT blocks", async || stage.is_waiting()).await;
    dropped.abort();
    assert!(dropped.await.unwrap_err().is_cancelled());
    assert!(!a.is_finished() && !b.is_finished());

    stage.pair.replicas[0].resume();
    granted(result_of(a).await);
    granted(result_of(b).await);
    let error = result_of(lost).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "entry was gone");
    assert_eq!(waits.count(), 1);
}

#[tokio::test]
async fn each_grant_keeps_its_own_time_limit() {
    let stage = Stage::start().await;
    let (blocker, gate) = stage.block().await;
    stage.pair.replicas[0].pause();
    let [long] = stage.queue([("long", LASTING)]).await;
    let [sharing] = stage.queue([("sharing", 10 * SECOND)]).await;
    gate.open();
    granted(result_of(blocker).await);
    eventually("the shared WAIT blocks", async || stage.is_waiting()).await;
    let behind = start_attempt(&stage.backend, "behind", 10 * SECOND);
    for (name, short) in [("sharing", sharing), ("behind", behind)] {
        let error = result_of(short).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "within 1s");
        assert!(!exists(&stage.pair.primary, name));
    }
    stage.pair.replicas[0].resume();
    granted(result_of(long).await);
}

/// Without a write on its own connection, `WAIT` returns immediately and counts every replica.
#[tokio::test]
async fn the_write_and_the_wait_are_both_sent_again_after_noscript_and_after_a_reconnect() {
    let no_script = Action::inject("-NOSCRIPT No matching script.\r\n");
    let faults = [
        (settle(), no_script),
        (Match::command(["WAIT"]), Action::cut_before_forwarding()),
    ];
    let stage = Stage::start().await;
    for (n, (request, fault)) in faults.into_iter().enumerate() {
        let name = format!("k{n}");
        stage.proxy.clear();
        stage.pair.replicas[0].pause();
        let _ = stage.proxy.on(request).action(fault);
        let writes = stage.proxy.on(settle()).count();
        let waits = stage.count_waits();
        let attempting = start_attempt(&stage.backend, &name, LASTING);
        waits.reach(2).await;
        eventually("the second WAIT blocks", async || stage.is_waiting()).await;
        assert!(!attempting.is_finished());
        stage.pair.replicas[0].resume();
        granted(result_of(attempting).await);
        assert_eq!((writes.count(), waits.count()), (2, 2));
    }
}

#[tokio::test]
async fn grants_that_share_a_wait_send_a_missing_script_once() {
    let stage = Stage::start().await;
    let (blocker, gate) = stage.block().await;
    let attempts = stage
        .queue(["a", "b", "c"].map(|name| (name, LASTING)))
        .await;
    stage.pair.primary.cli(&["SCRIPT", "FLUSH"]);
    let sources = stage.proxy.on(Match::command(["EVAL"])).count();
    gate.open();
    granted(result_of(blocker).await);
    for result in join_all(attempts.map(result_of)).await {
        granted(result);
    }
    assert_eq!(sources.count(), 1);
}

/// The slots of two grants move to the second node, so that the first node redirects their writes.
#[tokio::test]
async fn on_a_cluster_each_grant_waits_at_the_node_that_has_its_entry() {
    let cluster = RedisCluster::start_with_replicas();
    let builder = unpaused(Backend::cluster(cluster.urls())).with_replicas(1);
    let backend = builder.connect().await.unwrap();
    let names: Vec<_> = names_on(&cluster, 0).take(5).collect();
    let elsewhere = names_on(&cluster, 2).next().unwrap();
    let [source, source_replica, target, target_replica] = [0, 3, 1, 4].map(|n| &cluster.nodes[n]);
    let is_waiting = |node: &RedisServer| {
        let clients = node.cli(&["INFO", "clients"]).text();
        clients.contains("blocked_clients:1")
    };
    take(&backend, &key(&names[0]), &owner()).await;

    source_replica.pause();
    let blocker = start_attempt(&backend, &names[1], LASTING);
    eventually("WAIT blocks", async || is_waiting(source)).await;
    let [asked, moved, staying] = [2, 3, 4].map(|n| start_attempt(&backend, &names[n], LASTING));
    eventually("the primary has the grants", async || {
        names.iter().all(|name| exists(source, name))
    })
    .await;
    take(&backend, &key(&elsewhere), &owner()).await;
    target_replica.pause();
    for name in &names[2..4] {
        let slot = cluster.slot_of(name);
        // `master_of` would ask the paused nodes.
        move_keys(slot, source, target, name == &names[3]);
    }
    assert!(!blocker.is_finished() && !staying.is_finished());

    source_replica.resume();
    granted(result_of(blocker).await);
    granted(result_of(staying).await);
    eventually("WAIT blocks at the new node", async || is_waiting(target)).await;
    assert!(!asked.is_finished() && !moved.is_finished());
    target_replica.resume();
    granted(result_of(asked).await);
    granted(result_of(moved).await);
}

/// Moves the keys of `slot`, and the slot too if `is_final`. It contacts no other node.
fn move_keys(slot: u16, source: &RedisServer, target: &RedisServer, is_final: bool) {
    let slot = slot.to_string();
    let set = |node: &RedisServer, state, other: &RedisServer| {
        let id = other.cli(&["CLUSTER", "MYID"]).text();
        let reply = node.cli(&["CLUSTER", "SETSLOT", &slot, state, &id]);
        assert_eq!(reply.text(), "OK");
    };
    set(target, "IMPORTING", source);
    set(source, "MIGRATING", target);
    let port = target.port().to_string();
    for key in source
        .cli(&["CLUSTER", "GETKEYSINSLOT", &slot, "10"])
        .array()
    {
        let reply = source.cli(&["MIGRATE", "127.0.0.1", &port, &key.text(), "0", "5000"]);
        assert_eq!(reply.text(), "OK");
    }
    if is_final {
        set(target, "NODE", target);
        set(source, "NODE", target);
    }
}
