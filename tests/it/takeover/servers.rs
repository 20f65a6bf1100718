//! The takeover delay on real servers that lose the leader's lock.

use std::time::Duration;

use fencelock::{Connector, Election, Moment, PostgresBackend};
use lock_testkit::server::{PostgresServer, RedisServer};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const TTL: Duration = Duration::from_secs(3);

/// A time limit that only detects a hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An election with a takeover delay, and a control without one, on a new client. It has no
/// recovery pause, which would protect the control too.
fn elections(url: &str) -> [Election; 2] {
    let locks = Connector::new(format!("{url}?recovery_pause=0"))
        .connect_lazy()
        .unwrap()
        .locks();
    let delayed = locks.election("delayed").with_ttl(TTL);
    // The long ttl makes the overlap certain, however long the fault takes on this machine.
    let control = locks.election("control").with_ttl(10 * TIMEOUT);
    [delayed.with_takeover_delay(TTL), control]
}

/// Starts a leader for one term. The channel changes with each step of its work.
async fn start_leader(election: &Election) -> watch::Receiver<()> {
    let mut candidate = election.spawn();
    let term = timeout(TIMEOUT, candidate.next_term())
        .await
        .unwrap()
        .unwrap();
    let (step, steps) = watch::channel(());
    let work = async move {
        while step.send(()).is_ok() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    Handle::current().spawn(async move {
        let _ = term.run(work).await;
        drop(candidate);
    });
    steps
}

/// Becomes the leader, and returns whether the previous one does another step of its work.
async fn overlaps(election: &Election, steps: &watch::Receiver<()>) -> bool {
    let lead = election.run(async |_| {
        let mut steps = steps.clone();
        steps.mark_unchanged();
        steps.changed().await.is_ok()
    });
    timeout(TIMEOUT, lead).await.unwrap().unwrap()
}

/// The first leaders use `old_url`. After the `fault`, their successors use `new_url`.
async fn assert_only_the_control_overlaps(old_url: &str, new_url: &str, fault: impl FnOnce()) {
    let [delayed, control] = elections(old_url);
    let control_steps = start_leader(&control).await;
    let delayed_steps = start_leader(&delayed).await;
    fault();
    let start = Moment::now();
    let [delayed, control] = elections(new_url);
    assert!(!overlaps(&delayed, &delayed_steps).await, "two leaders");
    assert!(start.elapsed() >= TTL);
    assert!(overlaps(&control, &control_steps).await);
}

#[tokio::test]
async fn leaders_do_not_overlap_after_an_empty_restart_of_redis() {
    let mut server = RedisServer::start();
    let url = server.url();
    assert_only_the_control_overlaps(&url, &url, || server.restart_empty()).await;
}

#[tokio::test]
async fn leaders_do_not_overlap_after_flushall() {
    let server = RedisServer::start();
    let url = server.url();
    assert_only_the_control_overlaps(&url, &url, || drop(server.cli(&["FLUSHALL"]))).await;
}

#[tokio::test]
async fn leaders_do_not_overlap_after_the_promotion_of_a_standby_that_lacks_the_lock() {
    let mut primary = PostgresServer::start();
    primary.sql(PostgresBackend::TABLE);
    let mut standby = primary.start_standby();
    standby.sql("ALTER SYSTEM SET primary_conninfo = ''");
    standby.restart();
    assert_only_the_control_overlaps(&primary.url(), &standby.url(), || {
        primary.stop();
        assert_eq!(standby.sql("SELECT pg_promote()"), "t");
    })
    .await;
}
