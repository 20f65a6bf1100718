//! A lock over several stores. `simulation` runs several clients with random faults.

use std::sync::Arc;

use crate::common::*;
use lock_core::{
    AcquireRequest, BackendErrorKind, Capabilities, DistributedLock, LockBackend, LockKey, Locks,
    Owner, Quorum,
};
use lock_testkit::Scripted;

mod attempts;
mod late_copies;
mod members;
mod renewals;
mod shutdown;
mod simulation;
mod waiting;

fn stores(count: usize) -> Vec<Scripted> {
    (0..count).map(|_| Scripted::honest()).collect()
}

fn members(stores: &[Scripted]) -> Vec<Arc<dyn LockBackend>> {
    let members = stores.iter().cloned();
    members
        .map(|store| Arc::new(store) as Arc<dyn LockBackend>)
        .collect()
}

fn quorum(stores: &[Scripted]) -> Quorum {
    Quorum::new(members(stores)).unwrap()
}

/// The lock `k`, as another process sees it each time.
fn lock_over(stores: &[Scripted]) -> DistributedLock {
    Locks::new(quorum(stores)).lock("k")
}

fn are_free(stores: &[Scripted]) -> bool {
    stores.iter().all(is_free)
}

/// The owners of the lock `k`, by store.
fn owners_at(stores: &[Scripted]) -> Vec<Option<Owner>> {
    let entries = stores.iter().map(|store| store.entries().remove("k"));
    entries.map(|entry| Some(entry?.owner)).collect()
}

#[test]
fn the_number_of_stores_is_odd_and_at_least_three() {
    for count in 0..8 {
        let is_accepted = Quorum::new(members(&stores(count))).is_ok();
        assert_eq!(is_accepted, [3, 5, 7].contains(&count), "{count} stores");
    }
}

#[test]
fn a_store_that_is_there_twice_is_refused() {
    let mut members = members(&stores(3));
    members[2] = Arc::clone(&members[0]);
    let error = Quorum::new(members).unwrap_err();
    assert!(error.to_string().contains("is listed twice"), "{error}");
}

#[test]
fn it_declares_what_its_stores_can_do_together() {
    let capabilities = |of_stores: [Capabilities; 3]| {
        let stores = of_stores.map(|one| Scripted::honest().with_capabilities(one));
        let quorum = quorum(&stores);
        assert_eq!(quorum.wakeups().is_some(), quorum.capabilities().wakeups);
        assert!(quorum.capabilities().background);
        quorum.capabilities().with_background(false)
    };
    let none = Capabilities::new();
    let usable = none
        .with_wakeups(true)
        .with_any_ttl(true)
        .with_survives_restart(true)
        .with_any_runtime(true);
    let all = usable
        .with_fencing(true)
        .with_order(true)
        .with_hand_over(true)
        .with_shared(true)
        .with_counted(true);
    assert_eq!(capabilities([all, all, all]), usable);
    assert_eq!(capabilities([all, none, all]), none.with_wakeups(true));
    assert_eq!(capabilities([none, none, all]), none);
    let resends = none.with_resends(true);
    assert_eq!(capabilities([none, resends, none]), resends);
}

#[tokio::test(start_paused = true)]
async fn what_it_does_not_declare_is_refused() {
    let stores = stores(3);
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
    let request = AcquireRequest::new(&key, &owner, TTL);
    for request in [request.with_from(Some(&owner)), request.with_at_most(2)] {
        let error = quorum(&stores).try_acquire(request).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Unsupported);
    }
    assert!(stores.iter().all(|store| store.calls().is_empty()));
}
