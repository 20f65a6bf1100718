//! The faults that a case causes through the hooks of its fixture.

use lock_core::LockKey;

use crate::fixture::Fixture;
use crate::gap::Gap;

/// Calls the hook of the fixture, on `key` if it has one. Returns whether the fixture supports it.
pub(crate) async fn hook<F: Fixture>(fixture: &F, hook: Gap, key: &LockKey) -> bool {
    match hook {
        Gap::Evict => fixture.evict(key).await,
        Gap::Expire => fixture.expire(key).await,
        Gap::Obstruct => fixture.obstruct(key).await,
        Gap::Restart => fixture.restart().await,
        Gap::Stop => fixture.stop().await,
        Gap::Stall => fixture.stall(true).await,
        Gap::CutConnections => fixture.cut_connections().await,
        Gap::ForceRelease => fixture.operator().await.is_some(),
        Gap::Processes => fixture.address().is_some(),
        Gap::Signals => fixture.address().is_some() && cfg!(unix),
        // No call shows whether a store has a clock, so this gap is believed.
        Gap::Clock | Gap::HolderAge => false,
        Gap::Fencing
        | Gap::Wakeups
        | Gap::Order
        | Gap::HandOver
        | Gap::AnyTtl
        | Gap::SurvivesRestart
        | Gap::SendsOnce
        | Gap::__Derived => panic!("{hook:?} is not a hook"),
    }
}

/// Deletes the entry of `key`. Panics if the fixture cannot.
pub(crate) async fn evict<F: Fixture>(fixture: &F, key: &LockKey) {
    assert!(fixture.evict(key).await, "{}", Gap::Evict.advice());
}

/// Expires the entry of `key` early. Panics if the fixture cannot.
pub(crate) async fn expire<F: Fixture>(fixture: &F, key: &LockKey) {
    assert!(fixture.expire(key).await, "{}", Gap::Expire.advice());
}

/// Kills the store. Panics if the fixture cannot.
pub(crate) async fn stop<F: Fixture>(fixture: &F) {
    assert!(fixture.stop().await, "{}", Gap::Stop.advice());
}

/// Stalls or continues the store. Panics if the fixture cannot.
pub(crate) async fn stall<F: Fixture>(fixture: &F, stalled: bool) {
    assert!(fixture.stall(stalled).await, "{}", Gap::Stall.advice());
}

/// Restarts the store. Panics if the fixture cannot.
pub(crate) async fn restart<F: Fixture>(fixture: &F) {
    assert!(fixture.restart().await, "{}", Gap::Restart.advice());
}

/// Cuts all connections. Panics if the fixture cannot.
pub(crate) async fn cut_connections<F: Fixture>(fixture: &F) {
    let can = fixture.cut_connections().await;
    assert!(can, "{}", Gap::CutConnections.advice());
}

/// Stores something that is not a lock at `key`. Panics if the fixture cannot.
pub(crate) async fn obstruct<F: Fixture>(fixture: &F, key: &LockKey) {
    assert!(fixture.obstruct(key).await, "{}", Gap::Obstruct.advice());
}
