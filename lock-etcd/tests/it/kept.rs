//! Kept locks and the notes of jobs end on time, although a new leader restarts their leases.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::force::ForceRelease as _;
use lock_core::{LockBackend, LockError, Locks, Per, Quorum};
use lock_testkit::server::EtcdServer;

use crate::support::*;

const DAY: Duration = Duration::from_hours(24);

/// Sets the end of the only entry with this prefix back, as if `time` had passed.
fn age(server: &EtcdServer, prefix: &str, time: Duration) {
    let key = server.cli(&["get", "--prefix", "--keys-only", prefix]);
    let value = server.cli(&["get", "--print-value-only", key.trim()]);
    let (rest, until) = value.trim().split_once(" until=").expect(&value);
    let until = until.parse::<u64>().unwrap() - time.as_secs();
    let value = format!("{rest} until={until}");
    server.cli(&["put", "--ignore-lease", key.trim(), &value]);
}

async fn elect_new_leader(server: &mut EtcdServer) -> Locks {
    wait_until_saved(server);
    server.restart();
    locks(&server.url()).await
}

async fn assert_busy(locks: &Locks, name: &str) {
    let error = locks.lock(name).try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Busy { .. });
}

#[tokio::test]
async fn a_kept_lock_is_free_after_its_period() {
    need_etcd!();
    let mut server = EtcdServer::start();
    let locks = locks(&server.url()).await;
    for (name, hours) in [("over", 22), ("not-over", 26)] {
        let guard = locks.lock(name).acquire().await.unwrap();
        guard.keep_for(Duration::from_hours(hours)).await.unwrap();
        age(&server, name, DAY);
    }
    // Without a new leader, the lease is right, whatever the client's clock says.
    assert_busy(&locks, "over").await;

    let locks = elect_new_leader(&mut server).await;
    let client = connect(&server.url()).await;
    let listed = client.list("", 10).await.unwrap();
    let listed: Vec<_> = listed.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(listed, ["not-over"]);
    let details = client.details(&key("over")).await.unwrap();
    assert!(details.holders.is_empty());
    let guard = locks.lock("over").try_acquire().await.unwrap();
    guard.release().await.unwrap();
    assert_busy(&locks, "not-over").await;
}

#[tokio::test]
async fn the_note_of_a_monthly_job_makes_room_after_the_next_period() {
    need_etcd!();
    let mut server = EtcdServer::start();
    let has_run = async |locks: Locks| {
        let job = locks.lock("report").once_per(Per::Month);
        let result = job.with(async |_| Ok::<_, LockError>(())).await;
        result.unwrap().is_some()
    };
    assert!(has_run(locks(&server.url()).await).await);
    age(&server, "{report}:fencelock:done", 27 * DAY);
    let locks = elect_new_leader(&mut server).await;
    assert_eq!(locks.lock("report").job_runs().await.unwrap().len(), 1);

    age(&server, "{report}:fencelock:done", 36 * DAY);
    assert!(locks.lock("report").job_runs().await.unwrap().is_empty());
    assert!(has_run(locks).await);
    let notes = server.cli(&["get", "--prefix", "--keys-only", "{report}:fencelock:done"]);
    assert_eq!(notes.split_whitespace().count(), 1, "{notes}");
}

#[tokio::test]
async fn the_members_of_a_quorum_record_the_end_of_a_kept_lock() {
    need_etcd!();
    let mut members = Vec::<Arc<dyn LockBackend>>::new();
    let servers = [(); 3].map(|()| EtcdServer::start());
    for server in &servers {
        members.push(Arc::new(connect(&server.url()).await));
    }
    let locks = Locks::new(Quorum::new(members).unwrap()).with_op_timeout(BOUND);
    let guard = locks.lock("k").with_ttl(LASTING).acquire().await.unwrap();
    guard.keep_for(DAY).await.unwrap();
    let stored = servers.map(|server| server.cli(&["get", "--prefix", "k/"]));
    let stored = stored.concat();
    assert!(stored.matches(" until=").count() >= 2, "{stored}");
}

#[tokio::test]
async fn the_entry_of_a_holder_has_no_end_by_the_wall_clock() {
    need_etcd!();
    let locks = locks(&SHARED.url()).await;
    let guard = locks.lock("shortened").acquire().await.unwrap();
    guard.extend(12 * LASTING).await.unwrap();
    guard.renew_for(6 * LASTING).await.unwrap();
    let stored = SHARED.cli(&["get", "--prefix", "shortened/"]);
    assert!(stored.contains("fixed=true"), "{stored}");
    assert!(!stored.contains("until="), "{stored}");
}
