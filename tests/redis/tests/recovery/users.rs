//! The pause with default settings, jobs, quorums and native commands.

use std::sync::Arc;
use std::time::SystemTime;

use lock_core::{ForceRelease as _, Per, Period, Quorum};
use lock_testkit::server::Program;
use tracing::Level;

use crate::support::log::Log;
use crate::support::recovery::*;
use crate::support::*;

/// The default wait is as long as the default pause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_default_settings_a_holder_keeps_its_lock_and_a_new_lock_waits() {
    let mut server = RedisServer::start();
    let url = server.url();
    let lock = async |name| Locks::new(Backend::connect(&url).await.unwrap()).lock(name);
    let guard = lock("held").await.acquire().await.unwrap();
    let before = Moment::now();
    server.restart_empty();
    let _granted = lock("new").await.acquire().await.unwrap();
    assert!(before.elapsed() >= 30 * SECOND, "{:?}", before.elapsed());
    guard.release().await.unwrap();
}

/// The note that the job is done must not wait for the pause.
#[tokio::test]
async fn a_job_that_ends_just_after_a_restart_runs_once() {
    let mut server = RedisServer::start();
    let url = format!("{}?recovery_pause=6s", server.url());
    let month = Period::at(Per::Month, SystemTime::UNIX_EPOCH, "UTC").unwrap();
    let job = async || {
        let locks = Locks::new(connected_with_pause(&url).await).with_options(lasting());
        locks
            .with_prefix("lock:")
            .lock("job")
            .once_in(month.clone())
    };
    let first = job().await;
    let restart = async |_: &_| {
        server.restart_empty();
        is_paused(&pausing_at(&url), &prefixed("other")).await;
        Ok::<_, LockError>(())
    };
    soon("the first run", first.with(restart)).await.unwrap();
    let second = job().await;
    let ran = second.with(async |_| Ok::<_, LockError>(()));
    assert_eq!(soon("a decision", ran).await.unwrap(), None);
}

#[tokio::test]
async fn a_quorum_keeps_its_lock_in_a_rolling_restart() {
    let mut servers = [(); 3].map(|()| RedisServer::start());
    let member = |server: &RedisServer| Arc::new(pausing_at(server.url())) as Arc<dyn LockBackend>;
    let quorum = Quorum::new(servers.each_ref().map(member)).unwrap();
    let locks = renewed_often(Locks::new(quorum)).with_prefix("lock:");
    let guard = locks.lock("k").acquire().await.unwrap();
    let is_everywhere = async || servers.iter().all(|server| exists(server, "lock:k"));
    eventually("all servers have the entry", is_everywhere).await;
    for server in &mut servers {
        server.restart_empty();
        is_paused(&pausing_at(server.url()), &prefixed("other")).await;
        eventually("a repair", async || exists(server, "lock:k")).await;
    }
    is_renewed(&guard).await;
    guard.release().await.unwrap();
}

#[tokio::test]
async fn native_commands_get_locks_and_one_warning() {
    if !Program::Valkey.is_here() {
        return;
    }
    let server = crate::setups::native::options().start();
    let backend = pausing(Backend::builder(server.url()).with_native_commands());
    let (log, listening) = Log::start(Level::WARN);
    for name in ["k1", "k2"] {
        assert_eq!(wait_for(&backend, &prefixed(name)).await, Duration::ZERO);
    }
    drop(listening);
    let log = log.text();
    assert_eq!(
        log.matches("recovery pause does not cover").count(),
        1,
        "{log}"
    );
}

#[tokio::test]
async fn the_advice_for_a_client_of_the_application_names_no_url() {
    let mut server = RedisServer::start();
    let backend = external(&server.url());
    is_granted_soon(&backend, &prefixed("k")).await;
    server.restart_empty();
    is_paused(&backend, &prefixed("k")).await;
    let error = attempt(&backend, &prefixed("k"), &owner()).await;
    let advice = error.unwrap_err().advice().unwrap().to_owned();
    assert!(advice.contains("`with_recovery_pause`") && !advice.contains("URL"));
}

#[tokio::test]
async fn an_operator_sees_the_pause_of_one_node_only_for_its_locks() {
    let mut cluster = RedisCluster::start();
    let [lost, other] = [0, 1].map(|node| names_on(&cluster, node).next().unwrap());
    let holder = Locks::new(pausing(Backend::cluster(cluster.urls()))).with_options(lasting());
    let _guard = holder.lock(&lost).acquire().await.unwrap();
    cluster.nodes[0].restart_empty();
    cluster.wait_until_up();
    let operator = pausing(Backend::cluster(cluster.urls()));
    let has_pause =
        async |name: Option<&str>| matches!(operator.pause_left("", name).await, Ok(Some(_)));
    eventually("the holder's report", async || has_pause(Some(&lost)).await).await;
    assert!(has_pause(None).await);
    assert_eq!(operator.pause_left("", Some(&other)).await.unwrap(), None);
}
