//! A server loses a lock whose holder still works, and a rival wants that lock.
//!
//! The holder never renews, and relies on its whole ttl. Each scenario also runs without the
//! pause, and must then show two holders.

mod reclaim;

use std::time::UNIX_EPOCH;

use lock_testkit::server::RedisReplicas;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::recovery::{MARKER, is_replicated, use_hours_ago};
use crate::support::*;

/// The ttl and the pause. It is longer than a failover and the brief wait of a new server.
const PAUSE: Duration = Duration::from_secs(8);

#[derive(Clone, Copy)]
struct Case {
    /// Whether the rival waits for the lock before the fault. Otherwise it is a new process.
    has_early_rival: bool,
    pause: Duration,
}

/// A holder and its rival, before the holder has the lock.
struct Clients {
    case: Case,
    holder: DistributedLock,
    rival: DistributedLock,
}

/// The same while the holder has the lock.
struct Contest {
    clients: Clients,
    guard: LockGuard,
    waiting: Option<Waiting>,
    before_fault: Moment,
}

impl Case {
    fn backend(self, builder: BackendBuilder) -> Backend {
        let builder = builder.with_recovery_pause(self.pause);
        builder.connect_lazy().unwrap()
    }

    /// Creates the clients. The holder has used the server afterwards, and so has an early rival.
    async fn start(self, holder: Backend, rival: BackendBuilder) -> Clients {
        let [holder, rival] = [holder, self.backend(rival)].map(|backend| {
            let locks = Locks::new(backend).with_options(lasting());
            locks.with_prefix("lock:").lock("k")
        });
        works(&holder).await;
        if self.has_early_rival {
            works(&rival).await;
        }
        Clients {
            case: self,
            holder,
            rival,
        }
    }

    async fn start_both(self, builder: BackendBuilder) -> Clients {
        self.start(self.backend(builder.clone()), builder).await
    }
}

impl Clients {
    async fn hold(self) -> Contest {
        // The control must find its overlap however slow the machine is.
        let is_control = self.case.pause.is_zero();
        let ttl = if is_control { LASTING } else { PAUSE };
        let options = brief(ttl).with_renewal(RenewalPolicy::never());
        let holder = self.holder.clone().with_options(options);
        let guard = holder.acquire().await.unwrap();
        let is_early = self.case.has_early_rival;
        let waiting = is_early.then(|| start_waiter(self.rival.clone()));
        sleep(100 * MS).await;
        Contest {
            clients: self,
            guard,
            waiting,
            before_fault: Moment::now(),
        }
    }
}

impl Contest {
    /// Waits for the rival's grant, after the fault.
    async fn judge(self) {
        let Clients { case, rival, .. } = self.clients;
        let waiting = self.waiting.unwrap_or_else(|| start_waiter(rival));
        let _granted = soon("the rival's turn", waiting).await.unwrap().unwrap();
        let has_two_holders = self.guard.is_held();
        let waited = self.before_fault.elapsed();
        assert_eq!(has_two_holders, case.pause.is_zero(), "after {waited:?}");
        assert!(waited >= case.pause, "granted after {waited:?}");
    }
}

/// Only the holder's report tells a new process that the server was in use.
async fn empty_restart(case: Case) {
    let mut server = RedisServer::start();
    let clients = case.start_both(Backend::builder(server.url())).await;
    let contest = clients.hold().await;
    server.restart_empty();
    contest.judge().await;
}

async fn empty_restart_with_the_client_of_the_application(case: Case) {
    let mut server = RedisServer::start();
    let holder = external(&server.url()).with_recovery_pause(case.pause);
    let clients = case.start(holder, Backend::builder(server.url())).await;
    let contest = clients.hold().await;
    server.restart_empty();
    contest.judge().await;
}

/// The holder's attempts to connect have failed for a while, and must not have slowed down.
async fn empty_restart_after_an_outage(case: Case) {
    let mut server = RedisServer::start();
    let clients = case.start_both(Backend::builder(server.url())).await;
    let contest = clients.hold().await;
    server.stop();
    sleep(PAUSE / 2).await;
    server.restart_empty();
    contest.judge().await;
}

async fn two_restarts(case: Case) {
    let mut server = RedisServer::start();
    let clients = case.start_both(Backend::builder(server.url())).await;
    let contest = clients.hold().await;
    server.restart_empty();
    let has_reported = async || case.pause.is_zero() || exists(&server, MARKER);
    eventually("a report", has_reported).await;
    server.restart_empty();
    contest.judge().await;
}

/// The holder cannot report, so the marker in the snapshot must be enough.
async fn recent_snapshot(case: Case) {
    let mut server = RedisServer::start();
    let network = TcpProxy::start(server.port());
    let holder = case.backend(Backend::builder(fixture::url_at(network.port())));
    let clients = case.start(holder, Backend::builder(server.url())).await;
    server.cli(&["SAVE"]);
    let contest = clients.hold().await;
    drop(network);
    server.restart();
    contest.judge().await;
}

/// The marker in the snapshot shows no recent use, so the holder must report.
async fn old_snapshot(case: Case) {
    let mut server = RedisServer::start();
    use_hours_ago(&server).await;
    server.cli(&["SAVE"]);
    let clients = case.start_both(Backend::builder(server.url())).await;
    let contest = clients.hold().await;
    server.restart();
    contest.judge().await;
}

/// The holder cannot follow to the new primary.
async fn promotion_by_hand(case: Case) {
    let mut servers = RedisReplicas::start(1);
    let address = TcpProxy::start(servers.primary.port());
    let holder = case.backend(Backend::builder(servers.primary.url()));
    let rival = Backend::builder(fixture::url_at(address.port()));
    let clients = case.start(holder, rival).await;
    is_replicated(&servers.primary, &servers.replicas[0]).await;
    servers.pause_replication();
    let contest = clients.hold().await;
    servers.primary.stop();
    address.redirect(([127, 0, 0, 1], servers.promote(0).port()).into());
    contest.judge().await;
}

async fn promotion_by_sentinel(case: Case) {
    let mut sentinel = keep_watching(RedisSentinel::start());
    let builder = Backend::sentinel(sentinel.urls(), RedisSentinel::NAME);
    let clients = case.start_both(builder).await;
    let primary = sentinel.primary_index();
    is_replicated(&sentinel.servers[primary], &sentinel.servers[1 - primary]).await;
    sentinel.pause_replication();
    let contest = clients.hold().await;
    sentinel.kill_primary();
    sentinel.wait_for_failover(primary);
    contest.judge().await;
}

async fn promotion_in_a_cluster(case: Case) {
    let mut cluster = RedisCluster::start_with_replicas();
    let clients = case.start_both(Backend::cluster(cluster.urls())).await;
    let slot = cluster.slot_of("lock:k");
    let primary = cluster.master_of(slot);
    is_replicated(&cluster.nodes[primary], &cluster.nodes[primary + 3]).await;
    cluster.pause_replication(primary);
    let contest = clients.hold().await;
    cluster.nodes[primary].stop();
    cluster.wait_for_failover(slot, primary);
    contest.judge().await;
}

/// A restarted node rejects all keys for 2 s, and so the holder's report too.
async fn empty_restart_in_a_cluster(case: Case) {
    let mut cluster = RedisCluster::start();
    let clients = case.start_both(Backend::cluster(cluster.urls())).await;
    let primary = cluster.master_of(cluster.slot_of("lock:k"));
    let contest = clients.hold().await;
    // After a start at the end of a second, the rounded uptime is as large as it can be.
    let is_late = async || UNIX_EPOCH.elapsed().unwrap().subsec_millis() > 880;
    eventually("the end of a second", is_late).await;
    cluster.nodes[primary].restart_empty();
    cluster.wait_until_up();
    contest.judge().await;
}

/// The marker leaves with the primary's lowest slot, and the holder does not learn of that.
async fn empty_restart_after_a_migration(case: Case) {
    let mut cluster = RedisCluster::start();
    let clients = case.start_both(Backend::cluster(cluster.urls())).await;
    let slot = cluster.slot_of("lock:k");
    let primary = cluster.master_of(slot);
    let slots = Vec::from_iter(0..slot);
    let lowest = slots[slots.partition_point(|slot| cluster.master_of(*slot) != primary)];
    let other = (primary + 1) % 3;
    let contest = clients.hold().await;
    cluster.begin_move(lowest, other);
    cluster.move_keys(lowest, other, 10);
    cluster.end_move(lowest, other);
    cluster.nodes[primary].restart_empty();
    cluster.wait_until_up();
    contest.judge().await;
}

/// The tests block their own thread while a server starts, so the clients need other threads.
macro_rules! scenarios {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            use super::*;

            async fn run(has_early_rival: bool) {
                for pause in [PAUSE, Duration::ZERO] {
                    Box::pin($scenario(Case { has_early_rival, pause })).await;
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_waiting_rival_overlaps_only_without_the_pause() {
                run(true).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_new_rival_overlaps_only_without_the_pause() {
                run(false).await;
            }
        }
    )*};
}

scenarios!(
    empty_restart,
    empty_restart_with_the_client_of_the_application,
    empty_restart_after_an_outage,
    two_restarts,
    recent_snapshot,
    old_snapshot,
    promotion_by_hand,
    promotion_by_sentinel,
    promotion_in_a_cluster,
    empty_restart_in_a_cluster,
    empty_restart_after_a_migration,
);
