//! Writes of the application that depend on a lock. etcdctl is the application's client.

use std::assert_matches;
use std::io::Write as _;
use std::process::Stdio;
use std::sync::Arc;

use lock_core::{
    ForceRelease as _, LocalHandoff, LockBackend, LockError, LockGuard, Locks, Quorum,
    RenewalPolicy,
};
use lock_etcd::{EtcdBackend, WriteCondition};
use lock_testkit::Scripted;
use lock_testkit::server::EtcdServer;
use tokio::runtime::Handle;

use crate::support::*;

/// Whether etcd applies a write that depends on `condition`.
fn writes(server: &EtcdServer, condition: &WriteCondition) -> bool {
    let key = &condition.key;
    let revision = condition.create_revision;
    let mut command = server.etcdctl();
    command.arg("txn").stdin(Stdio::piped());
    let mut etcdctl = command.stdout(Stdio::piped()).spawn().unwrap();
    let transaction = format!("create({key:?}) = \"{revision}\"\n\nput /data 1\n\n\n");
    let mut input = etcdctl.stdin.take().unwrap();
    input.write_all(transaction.as_bytes()).unwrap();
    drop(input);
    let output = etcdctl.wait_with_output().unwrap();
    match str::from_utf8(&output.stdout).unwrap().lines().next() {
        Some("SUCCESS") => true,
        Some("FAILURE") => false,
        _ => panic!("{output:?}"),
    }
}

async fn clients(server: &EtcdServer) -> (EtcdBackend, Locks) {
    let url = format!("{}/condition/", server.url());
    (connect(&url).await, locks(&url).await)
}

fn condition_of(backend: &EtcdBackend, guard: &LockGuard) -> WriteCondition {
    backend.write_condition(guard.loss()).unwrap()
}

#[track_caller]
fn assert_unsupported(error: &LockError) {
    assert_matches!(error, LockError::Unsupported { .. });
}

#[tokio::test]
async fn a_holder_that_does_not_know_of_its_loss_cannot_write() {
    need_etcd!();
    let ((backend, first), (_, second)) = (clients(&SHARED).await, clients(&SHARED).await);
    let lock = first.lock("a/b%").with_renewal(RenewalPolicy::never());
    let stale = lock.acquire().await.unwrap();
    let old = condition_of(&backend, &stale);
    assert!(writes(&SHARED, &old));
    backend.force_release(stale.key()).await.unwrap().unwrap();
    assert!(!writes(&SHARED, &old));
    let next = second.lock("a/b%").acquire().await.unwrap();
    assert!(stale.is_held());
    assert!(!writes(&SHARED, &condition_of(&backend, &stale)));
    assert!(writes(&SHARED, &condition_of(&backend, &next)));
}

#[tokio::test]
async fn a_condition_survives_extensions_renewals_compaction_and_a_restart() {
    need_etcd!();
    let mut server = EtcdServer::start();
    let (backend, locks) = clients(&server).await;
    let guard = locks.lock("k").acquire().await.unwrap();
    let condition = condition_of(&backend, &guard);
    let lease = |server: &EtcdServer| leases_in(&server.cli(&["get", "-w=fields", &condition.key]));
    let first_lease = lease(&server);
    for _ in 0..100 {
        guard.renew_for(LASTING).await.unwrap();
    }
    assert!(writes(&server, &condition));
    guard.extend(LASTING).await.unwrap();
    assert_ne!(lease(&server), first_lease);
    assert!(writes(&server, &condition));
    guard.renew_for(LASTING).await.unwrap();

    server.cli(&["compact", &(condition.create_revision + 1).to_string()]);
    let old_lease = lease(&server);
    wait_until_saved(&server);
    server.restart();
    assert!(writes(&server, &condition));
    // The first renewal under a new leader moves the key to a new lease.
    eventually("the lock is renewed", async || {
        guard.renew_for(LASTING).await.is_ok()
    })
    .await;
    assert_ne!(lease(&server), old_lease);
    assert!(writes(&server, &condition));
    assert_eq!(condition_of(&backend, &guard), condition);
    guard.release().await.unwrap();
    assert!(!writes(&server, &condition));
}

#[tokio::test]
async fn a_guard_from_a_hand_off_can_write_until_the_next_waiter_has_the_lock() {
    need_etcd!();
    let (backend, locks) = clients(&SHARED).await;
    let handoff = LocalHandoff::default().within(LASTING);
    let lock = locks.lock("hand-off").with_local_handoff(handoff);
    let mut guard = lock.acquire().await.unwrap();
    let runtime = Handle::current();
    let mut waiters = Vec::new();
    for _ in 0..66 {
        let lock = lock.clone();
        waiters.push(runtime.spawn(async move { lock.acquire().await.unwrap() }));
        tokio::task::yield_now().await;
    }
    let mut waiters = waiters.into_iter();
    // The first waiter gets a grant with 64 tokens. The second one gets a hand-off.
    for waiter in waiters.by_ref().take(2) {
        guard.release().await.unwrap();
        guard = waiter.await.unwrap();
    }
    assert_eq!(guard.fencing_token().unwrap().get() % 64, 1);
    let old = condition_of(&backend, &guard);
    assert!(writes(&SHARED, &old));
    // The last of these waiters has the last token of a new grant.
    for waiter in waiters {
        guard.release().await.unwrap();
        guard = waiter.await.unwrap();
    }
    assert!(!writes(&SHARED, &old));
    assert_eq!(guard.fencing_token().unwrap().get() % 64, 63);
    assert!(writes(&SHARED, &condition_of(&backend, &guard)));
}

#[tokio::test]
async fn a_ticket_and_a_condition_exclude_each_other() {
    need_etcd!();
    let (backend, locks) = clients(&SHARED).await;
    let guard = locks.lock("ticket").acquire().await.unwrap();
    let condition = condition_of(&backend, &guard);
    let (guard, error) = guard.into_ticket().await.unwrap_err();
    assert_unsupported(&error);
    assert!(writes(&SHARED, &condition));
    guard.release().await.unwrap();

    let guard = locks.lock("ticket").acquire().await.unwrap();
    let sender = guard.loss();
    let ticket = guard.into_ticket().await.unwrap();
    let resumed = locks.resume(&ticket).await.unwrap();
    assert!(backend.write_condition(sender).unwrap_err().is_lost());
    assert_unsupported(&backend.write_condition(resumed.loss()).unwrap_err());
}

#[tokio::test]
async fn a_leader_can_write_only_during_its_term() {
    need_etcd!();
    let (backend, locks) = clients(&SHARED).await;
    let election = locks.election("leader");
    let lead = async |term: lock_core::Term| {
        let condition = backend.write_condition(term.loss()).unwrap();
        assert!(writes(&SHARED, &condition));
        condition
    };
    let first = election.run(&lead).await.unwrap();
    let second = election.run(&lead).await.unwrap();
    assert!(second.create_revision > first.create_revision);
    assert!(!writes(&SHARED, &first));
}

#[tokio::test]
async fn each_lock_of_a_set_has_a_condition_that_lasts_while_the_lock_is_kept() {
    need_etcd!();
    let (backend, locks) = clients(&SHARED).await;
    let set = locks.all(["set:a", "set:b"]).acquire().await.unwrap();
    let [first, second] = [0, 1].map(|index| condition_of(&backend, &set.guards()[index]));
    let first_key = set.guards()[0].key().clone();
    set.keep_for(2 * LASTING).await.unwrap();
    assert!(writes(&SHARED, &first));
    backend.force_release(&first_key).await.unwrap().unwrap();
    assert!(!writes(&SHARED, &first));
    assert!(writes(&SHARED, &second));
}

#[tokio::test]
async fn readers_and_semaphores_have_no_condition() {
    need_etcd!();
    let (backend, locks) = clients(&SHARED).await;
    for lock in [locks.lock("read").shared(), locks.lock("two").permits(2)] {
        let guard = lock.acquire().await.unwrap();
        assert_unsupported(&backend.write_condition(guard.loss()).unwrap_err());
    }
}

#[tokio::test]
async fn the_guard_of_another_backend_cannot_write() {
    need_etcd!();
    let (backend, own) = clients(&SHARED).await;
    let _holder = own.lock("foreign").acquire().await.unwrap();

    let other_store = Locks::new(Scripted::honest());
    let guard = other_store.lock("foreign").acquire().await.unwrap();
    let error = backend.write_condition(guard.loss()).unwrap_err();
    assert_matches!(error, LockError::Invalid { .. });

    let other_folder = locks(&format!("{}/other-condition/", SHARED.url())).await;
    let guard = other_folder.lock("foreign").acquire().await.unwrap();
    assert!(!writes(&SHARED, &condition_of(&backend, &guard)));

    let stores: [Arc<dyn LockBackend>; 3] = [
        Arc::new(backend.clone()),
        Arc::new(Scripted::honest()),
        Arc::new(Scripted::honest()),
    ];
    let quorum = Locks::new(Quorum::new(stores).unwrap());
    let guard = quorum.lock("quorum").acquire().await.unwrap();
    assert_unsupported(&backend.write_condition(guard.loss()).unwrap_err());
}
