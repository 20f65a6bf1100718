//! What is stored, and the client of an application.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use lock_core::{ForceRelease as _, LockBackend as _, LockKey};
use lock_kubernetes::KubernetesBackend;
use lock_testkit::wrong_clocks;
use serde_json::json;

use crate::common::*;
use crate::server::leases;

#[tokio::test]
async fn the_client_of_an_application_holds_and_watches() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let client = namespace.kube();
    let backend = KubernetesBackend::new(&namespace.name, client, |client, request| async move {
        client.send(request.map(Into::into)).await
    });
    let backend = backend.unwrap();
    assert!(!backend.capabilities().any_runtime);
    let wakeups = backend.wakeups().unwrap();
    let mut watch = wakeups
        .subscribe(&LockKey::new("k").unwrap(), None)
        .await
        .unwrap();

    let guard = patient(backend).lock("k").try_acquire().await.unwrap();
    tokio::time::timeout(MINUTE, watch.notified())
        .await
        .unwrap();
    let other = namespace.locks().lock("k").try_acquire().await;
    assert!(other.unwrap_err().is_busy());
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_write_that_the_client_repeats_is_one_grant() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let refused = Arc::new(AtomicUsize::new(0));
    let state = (namespace.kube(), Arc::clone(&refused));
    let backend = KubernetesBackend::new(
        &namespace.name,
        state,
        |(client, refused), request| async move {
            client.send(request.clone().map(Into::into)).await?;
            let second = client.send(request.map(Into::into)).await?;
            refused.fetch_add(usize::from(second.status() == 409), Ordering::Relaxed);
            Ok::<_, kube::Error>(second)
        },
    );
    let lock = patient(backend.unwrap()).lock("k").with_ttl(10 * MINUTE);
    for transitions in 0..2 {
        let guard = lock.try_acquire().await.unwrap();
        assert_eq!(
            namespace.lease("k")["spec"]["leaseTransitions"],
            transitions
        );
        guard.extend(MINUTE).await.unwrap();
        guard.release().await.unwrap();
    }
    assert_eq!(refused.load(Ordering::Relaxed), 6);
}

#[tokio::test]
async fn clients_with_wrong_clocks_never_overlap() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let client = async |clock| namespace.backend("admin").with_wall_clock(clock);
    Box::pin(wrong_clocks::clients_with_wrong_clocks_never_overlap(
        client,
    ))
    .await;
}

#[tokio::test]
async fn a_lease_shows_its_holder_and_keeps_what_others_have_added() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let lease = json!({"metadata": {"name": "shop.leader", "labels": {"team": "a"}}});
    namespace
        .server
        .admin("POST", &leases(&namespace.name), &lease.to_string());
    let lock = namespace.locks().with_label("web-1").lock("shop.leader");
    let guard = lock.with_ttl(10 * MINUTE).try_acquire().await.unwrap();

    let lease = namespace.lease("shop.leader");
    let identity = format!("web-1_{}", guard.fencing_token().unwrap());
    assert_eq!(lease["spec"]["holderIdentity"], identity);
    assert_eq!(lease["spec"]["leaseDurationSeconds"], 601);
    assert_eq!(
        lease["metadata"]["labels"],
        json!({"team": "a", "fencelock": "lock"})
    );
    guard.release().await.unwrap();
    assert_eq!(namespace.lease("shop.leader")["spec"]["holderIdentity"], "");
}

#[tokio::test]
async fn a_key_that_looks_like_the_name_of_another_has_its_own_lease() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let locks = namespace.locks();
    let first = locks.lock("../Secrets?x").try_acquire().await.unwrap();
    let name = lock_record::kit::hashed_name(first.key());
    assert_ne!(namespace.lease(&name)["spec"]["holderIdentity"], "");
    locks
        .lock(name)
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[tokio::test]
async fn a_list_has_the_held_locks_of_all_pages() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let locks = namespace.locks().with_op_timeout(MINUTE);
    let take = async |number| {
        locks
            .lock(("job", number))
            .with_ttl(10 * MINUTE)
            .try_acquire()
            .await
    };
    let mut guards = join_all((0..502).map(take)).await;
    guards.pop().unwrap().unwrap().release().await.unwrap();
    let operator = namespace.backend("admin");
    assert_eq!(operator.list("job:", 1000).await.unwrap().len(), 501);
    assert_eq!(operator.list("other", 1000).await.unwrap().len(), 0);
}

#[tokio::test]
async fn a_manifest_that_is_applied_again_neither_ends_nor_prolongs_a_lock() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let lock = || namespace.locks().lock("k").with_ttl(60 * MINUTE);
    let remaining = async || lock().status().await.unwrap().unwrap().remaining.unwrap();
    let guard = lock().try_acquire().await.unwrap();
    eventually("time passes", async || {
        remaining().await < 60 * MINUTE - 2 * SECOND
    })
    .await;
    let mut lease = namespace.lease("k");
    lease["spec"]["holderIdentity"] = json!("");
    lease["spec"]["leaseDurationSeconds"] = json!(1);
    let path = format!("{}/k?fieldManager=git", leases(&namespace.name));
    namespace.server.admin("PUT", &path, &lease.to_string());
    assert!((50 * MINUTE..60 * MINUTE).contains(&remaining().await));
    assert!(lock().try_acquire().await.unwrap_err().is_busy());
    guard.release().await.unwrap();
}
