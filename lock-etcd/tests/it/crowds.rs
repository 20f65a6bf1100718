//! What many waiters cost etcd while no lock changes hands.

use std::process::{Child, Command, Stdio};

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use lock_core::{DistributedLock, LockGuard, Locks, Moment};
use lock_testkit::server::EtcdServer;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::ALONE;
use crate::support::*;

/// A process that uses a core until it is dropped, or its parent has ended.
struct Busy(Child);

impl Busy {
    fn start() -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", "while kill -0 $PPID; do :; done"]);
        Self(shell.stderr(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

async fn hold(locks: &Locks, name: &str, count: usize) -> Vec<LockGuard> {
    let take = async |number| locks.lock((name, number)).acquire().await.unwrap();
    stream::iter(0..count)
        .map(take)
        .buffered(50)
        .collect()
        .await
}

fn wait_for(locks: impl IntoIterator<Item = DistributedLock>) -> JoinSet<()> {
    let wait = |lock: DistributedLock| async move { drop(lock.with_wait(LASTING).acquire().await) };
    locks.into_iter().map(wait).collect()
}

async fn until_queued(server: &EtcdServer, count: usize) {
    let start = Moment::now();
    loop {
        let keys = server.cli(&[
            "get",
            "--prefix",
            "--keys-only",
            "--command-timeout=60s",
            "",
        ]);
        let queued = keys.matches("%queue/").count();
        if queued == count {
            return;
        }
        assert!(
            start.elapsed() < 2 * BOUND,
            "{queued} of {count} waiters are in the queue"
        );
        sleep(SECOND).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_waits_on_a_busy_machine_cost_no_held_lock_and_no_writes() {
    need_etcd!();
    let (_alone, server) = (ALONE.lock().await, EtcdServer::start());
    let _wanted = hold(
        &locks(&server.url()).await.with_ttl(10 * LASTING),
        "wanted",
        2500,
    )
    .await;
    let process = Locks::new(connect(&server.url()).await).with_ttl(10 * SECOND);
    let held = hold(&process, "held", 100).await;
    let _busy = [(); 6].map(|()| Busy::start());
    let _waits = wait_for((0..2500).map(|number| process.lock(("wanted", number))));
    until_queued(&server, 2500).await;

    let writes = || {
        server
            .metric("etcd_server_proposals_committed_total ")
            .unwrap()
    };
    let (before, start) = (writes(), Moment::now());
    sleep(30 * SECOND).await;
    let rate = (writes() - before) / start.elapsed().as_secs_f64();
    let lost = held.iter().filter(|guard| !guard.is_held()).count();
    println!("{lost} locks are lost, at {rate:.1} writes a second");
    assert!(lost == 0 && rate < 20.0);
}

/// The bytes that etcd sends to `count` clients that wait for one lock, in a second.
async fn traffic(count: usize, kind: fn(DistributedLock) -> DistributedLock) -> f64 {
    let server = EtcdServer::start();
    let _holder = locks(&server.url())
        .await
        .lock("k")
        .acquire()
        .await
        .unwrap();
    let proxy = TcpProxy::start(server.port());
    let url = format!("etcd://{}", proxy.address());
    let clients = join_all((0..count).map(async |_| kind(locks(&url).await.lock("k")))).await;
    let _waits = wait_for(clients);
    until_queued(&server, count).await;
    sleep(2 * SECOND).await;
    let (before, start) = (proxy.bytes_from_server(), Moment::now());
    sleep(5 * SECOND).await;
    (proxy.bytes_from_server() - before) as f64 / start.elapsed().as_secs_f64()
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_times_the_waiters_draw_at_most_fifteen_times_the_bytes() {
    need_etcd!();
    let _alone = ALONE.lock().await;
    for kind in [std::convert::identity, DistributedLock::shared] {
        let (few, many) = (traffic(20, kind).await, traffic(200, kind).await);
        println!("20 waiters draw {few:.0} bytes a second, and 200 draw {many:.0}");
        assert!(many <= 15.0 * few);
    }
}
