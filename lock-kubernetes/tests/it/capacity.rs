//! More candidates than the client has connections, at a distance from the API server, and more
//! Leases than the server has seats for.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use kube::config::Kubeconfig;
use lock_core::{LockError, Locks, Moment, Per};
use lock_kubernetes::KubernetesBackend;
use lock_testkit::stall::{fail_unless_stalled, measure_store};
use lock_testkit::tcp_proxy::TcpProxy;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::server::{self, ApiServer};

/// The tests take turns, because they share the machine and the threads of the library.
static ALONE: Mutex<()> = Mutex::const_new(());

const ELECTIONS: usize = 200;
const ROUND_TRIP: Duration = Duration::from_millis(300);
const TTL: Duration = Duration::from_secs(15);

/// The time within which all elections are won. The requests alone take 6 s, 32 at a time.
const LIMIT: Duration = Duration::from_secs(20);

/// An attempt takes three round trips, and its timeout is 2 s.
const TOLERATED_STALL: Duration = Duration::from_secs(1);

async fn win_and_lead(locks: Locks, proxy: &TcpProxy) -> Result<(), String> {
    let start = Moment::now();
    let stand = |number| locks.election(("leader", number)).with_ttl(TTL).spawn();
    let candidates = Vec::from_iter((0..ELECTIONS).map(stand));
    let terms = loop {
        let terms = Vec::from_iter(candidates.iter().filter_map(|it| it.term()));
        let (won, opened, took) = (terms.len(), proxy.connections(), start.elapsed());
        let state = format!("{won} elections are won after {took:.1?}, with {opened} connections");
        if won == ELECTIONS {
            println!("{state}");
            break terms;
        } else if took > LIMIT {
            return Err(format!("only {state}"));
        }
        sleep(ROUND_TRIP / 3).await;
    };
    let before = proxy.connections();
    sleep(2 * TTL).await;
    let lost = terms.iter().filter(|term| !term.is_held()).count();
    match (lost, proxy.connections() - before) {
        (0, 0) => Ok(()),
        (lost, opened) => Err(format!(
            "then {lost} terms end, and {opened} connections are opened"
        )),
    }
}

async fn run_jobs(locks: Locks, proxy: &TcpProxy) -> Result<(), String> {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let names = (0..10).map(|number| ("held", number));
    let held = locks
        .all(names)
        .acquire()
        .await
        .map_err(|it| it.to_string())?;
    let start = Moment::now();
    for number in 0..200 {
        let job = locks.lock(("job", number)).once_per(Per::Month);
        job.spawn(async |_| Ok::<_, LockError>(RUNS.fetch_add(1, Ordering::Relaxed)));
    }
    while RUNS.load(Ordering::Relaxed) < 200 && start.elapsed().as_secs() < 150 {
        sleep(ROUND_TRIP).await;
    }
    let (runs, took) = (RUNS.load(Ordering::Relaxed), start.elapsed());
    // The notes and the history follow.
    sleep(2 * TTL).await;
    let (opened, is_held) = (proxy.connections(), held.is_held());
    let state =
        format!("{runs} jobs ran in {took:.1?}, with {opened} connections; held: {is_held}");
    println!("{state}");
    (runs >= 200 && opened < 200 && is_held)
        .then_some(())
        .ok_or(state)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_distant_elections_are_won_and_then_need_no_new_connection() {
    at_a_distance(win_and_lead).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_distant_jobs_run_beside_held_locks() {
    at_a_distance(run_jobs).await;
}

async fn at_a_distance(test: impl AsyncFnOnce(Locks, &TcpProxy) -> Result<(), String>) {
    let _alone = ALONE.lock().await;
    let Some(server) = server::is_here().then(|| ApiServer::start("")) else {
        return;
    };
    let (proxy, namespace) = (TcpProxy::start(server.port()), server.new_namespace());
    proxy.set_delay(ROUND_TRIP / 2);
    let [distant, near] = [proxy.port(), server.port()].map(|port| {
        let builder = KubernetesBackend::builder(server.url("admin", port, &namespace));
        builder.connect_lazy().unwrap()
    });
    let run = Box::pin(test(Locks::new(distant), &proxy));
    if let (Err(failure), stall) = measure_store(&near, run).await {
        fail_unless_stalled(stall, TOLERATED_STALL, failure);
    }
}

/// The FlowSchema of the guide, with five seats and no queue.
#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_leases_stay_held_with_five_seats_and_few_refusals() {
    let _alone = ALONE.lock().await;
    let Some(server) = server::is_here().then(|| ApiServer::start("")) else {
        return;
    };
    let (namespace, api) = (
        server.new_namespace(),
        "/apis/flowcontrol.apiserver.k8s.io/v1",
    );
    server.allow_only("app", &namespace);
    let level = json!({"metadata": {"name": "five"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 2, "borrowingLimitPercent": 0,
        "limitResponse": {"type": "Reject"},
    }}});
    server.admin(
        "POST",
        &format!("{api}/prioritylevelconfigurations"),
        &level.to_string(),
    );
    let schema = include_str!("../../src/guide.md")
        .split("```yaml\n")
        .nth(2)
        .unwrap();
    let schema = schema
        .split("```")
        .next()
        .unwrap()
        .replace("leader-election", "five");
    let subject = schema
        .lines()
        .find(|it| it.contains("kind: ServiceAccount"))
        .unwrap();
    let schema = schema.replace(subject, "        - {kind: User, user: {name: app}}");
    server.admin("POST", &format!("{api}/flowschemas"), &schema);

    let file = Kubeconfig::read_from(server.kubeconfig("app", server.port(), &namespace));
    let mut config = kube::Config::try_from(file.unwrap()).unwrap();
    (config.proxy_url, config.default_retry) = (None, false);
    let counts = Arc::new([AtomicU32::new(0), AtomicU32::new(0)]);
    lock_tls::ensure_default_provider().unwrap();
    let client = (kube::Client::try_from(config).unwrap(), Arc::clone(&counts));
    let backend =
        KubernetesBackend::new(&namespace, client, |(client, counts), request| async move {
            let response = client.send(request.map(Into::into)).await?;
            counts[usize::from(response.status() == 429)].fetch_add(1, Ordering::Relaxed);
            Ok::<_, kube::Error>(response)
        });
    let locks = Locks::new(backend.unwrap()).with_wait(4 * TTL);
    let guards = try_join_all((0..200).map(async |it| locks.lock(("k", it)).acquire().await));
    let guards = guards.await.unwrap();
    sleep(3 * TTL).await;
    let [served, refused] = [0, 1].map(|it| counts[it].load(Ordering::Relaxed));
    println!("{served} requests are served, and {refused} refused");
    assert!(guards.iter().all(|it| it.is_held()));
    assert!(refused > 0, "the FlowSchema limits nothing");
    assert!(
        refused < served / 3,
        "{refused} of {} are refused",
        served + refused
    );
}
