//! The store in memory, in virtual and in real time, and with different hand-off settings.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{BackendError, ForceRelease, LocalHandoff, LockKey};
use lock_memory::MemoryBackend;
use lock_testkit::{Ability, Fixture, Gap};

const ENDLESS: u16 = u16::MAX;

/// `TIMES` is how often a lock may be handed off in a row. [`ENDLESS`] also allows an hour for
/// that.
struct Memory<const PAUSED: bool, const TIMES: u16 = 64> {
    store: MemoryBackend,
    /// All clients, because a fault must affect all of them.
    clients: Mutex<Vec<MemoryBackend>>,
    is_stopped: AtomicBool,
}

fn refuse(client: &MemoryBackend) {
    client.fail_until_healed(BackendError::transient("connection refused"));
}

impl<const PAUSED: bool, const TIMES: u16> Fixture for Memory<PAUSED, TIMES> {
    type Backend = MemoryBackend;
    const PAUSED: bool = PAUSED;
    const PASSING_ON: LocalHandoff = match TIMES {
        ENDLESS => LocalHandoff::at_most(ENDLESS).within(Duration::from_secs(3600)),
        times => LocalHandoff::at_most(times),
    };
    // The store has only locks, and ends with its process. There are no connections.
    const ALSO: &[Ability] = Ability::ALL;
    const GAPS: &[Gap] = &[
        Gap::SurvivesRestart,
        Gap::Obstruct,
        Gap::Restart,
        Gap::CutConnections,
        Gap::Processes,
    ];

    async fn start() -> Self {
        Self {
            store: MemoryBackend::new(),
            clients: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        }
    }

    async fn client(&self) -> MemoryBackend {
        let client = self.store.client();
        if self.is_stopped.load(Ordering::SeqCst) {
            refuse(&client);
        }
        self.clients.lock().unwrap().push(client.clone());
        client
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.store.evict(key.as_str());
        true
    }

    async fn expire(&self, key: &LockKey) -> bool {
        self.store.expire(key.as_str());
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.store.client()))
    }

    /// Clients see a store that refuses connections.
    async fn stop(&self) -> bool {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.clients.lock().unwrap().iter().for_each(refuse);
        true
    }

    /// Clients see a store that does not answer.
    async fn stall(&self, stalled: bool) -> bool {
        for client in self.clients.lock().unwrap().iter() {
            if stalled {
                client.partition();
            } else {
                client.heal();
            }
        }
        true
    }
}

mod paused {
    lock_testkit::backend_tests!(fixture = super::Memory<true>);
}

mod without_hand_off {
    lock_testkit::backend_tests!(fixture = super::Memory<true, 0>);
}

mod with_long_hand_off {
    lock_testkit::backend_tests!(fixture = super::Memory<true, { super::ENDLESS }>);
}

mod real_time {
    lock_testkit::backend_tests!(fixture = super::Memory<false>);
}
