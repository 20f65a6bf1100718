//! The conformance suite on a quorum of three stores.

use std::sync::Arc;

use lock_core::{BackendError, LockBackend, LockKey, Quorum};
use lock_memory::{MemoryBackend, lock_core};
use lock_testkit::{Fixture, Gap};

/// With `ONE_DOWN`, the first store refuses connections.
struct Three<const ONE_DOWN: bool>([MemoryBackend; 3]);

fn members(stores: [MemoryBackend; 3]) -> [Arc<dyn LockBackend>; 3] {
    stores.map(|store| Arc::new(store) as Arc<dyn LockBackend>)
}

impl<const ONE_DOWN: bool> Fixture for Three<ONE_DOWN> {
    type Backend = Quorum;
    const PAUSED: bool = true;
    // A quorum has no fencing tokens, no queue, no hand-over and no operators.
    const GAPS: &[Gap] = &[
        Gap::Fencing,
        Gap::Order,
        Gap::HandOver,
        Gap::ForceRelease,
        Gap::SurvivesRestart,
        Gap::Obstruct,
        Gap::Restart,
        Gap::Stop,
        Gap::Stall,
        Gap::CutConnections,
        Gap::Processes,
    ];

    async fn start() -> Self {
        Self(std::array::from_fn(|_| MemoryBackend::new()))
    }

    async fn client(&self) -> Quorum {
        let clients = self.0.each_ref().map(MemoryBackend::client);
        if ONE_DOWN {
            clients[0].fail_until_healed(BackendError::transient("connection refused"));
        }
        Quorum::new(members(clients)).unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        for store in &self.0 {
            store.evict(key.as_str());
        }
        true
    }

    async fn expire(&self, key: &LockKey) -> bool {
        for store in &self.0 {
            store.expire(key.as_str());
        }
        true
    }
}

mod all_up {
    lock_testkit::backend_tests!(fixture = super::Three<false>);
}

mod one_down {
    lock_testkit::backend_tests!(fixture = super::Three<true>);
}

#[test]
fn two_clients_of_one_store_are_refused() {
    let (one, other) = (MemoryBackend::new(), MemoryBackend::new());
    let error = Quorum::new(members([one.client(), other, one])).unwrap_err();
    assert!(error.to_string().contains("is listed twice"), "{error}");
}
