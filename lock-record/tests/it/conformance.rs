//! The conformance suite, on a store that is 30 ms away, and at the highest latency that the kit
//! allows.

use std::sync::Arc;
use std::time::Duration;

use lock_core::{ForceRelease, LockKey};
use lock_record::RecordBackend;
use lock_testkit::{Fixture, Gap, seed};

use crate::sim::{Config, MS, Sim, USUAL};

/// With `FULL`, the store has a clock in whole seconds and a watch. Otherwise it only reads and
/// swaps. With `DISTANT`, a request takes 300 ms. A full store that is near answers 30 % of the
/// applied writes as refused.
pub(crate) struct Records<const FULL: bool, const DISTANT: bool = false>(Sim);

impl<const FULL: bool, const DISTANT: bool> Fixture for Records<FULL, DISTANT> {
    type Backend = RecordBackend<Sim>;
    const PAUSED: bool = true;
    const RECORD_STORE: bool = true;
    const RESOLUTION: Duration = Duration::from_millis(if DISTANT && !FULL { 500 } else { 2000 });
    const GAPS: &[Gap] = {
        let all: &[Gap] = &[
            Gap::Clock,
            Gap::Wakeups,
            Gap::SurvivesRestart,
            Gap::CutConnections,
            Gap::Processes,
        ];
        if FULL { all.split_at(2).1 } else { all }
    };

    async fn start() -> Self {
        let mut config = Config {
            has_clock: FULL,
            has_certain_rejections: true,
            has_watch: FULL,
            ..USUAL
        };
        if DISTANT {
            config.latency = 300 * MS;
            config.jitter = 0.0;
        } else if FULL {
            config.repeated = 0.3;
        }
        Self(Sim::new(config, seed()))
    }

    async fn client(&self) -> RecordBackend<Sim> {
        self.0.backend(0).with_margin(Duration::ZERO)
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.0.state().records.remove(key.as_str());
        true
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        self.0.put(key.as_str(), "no lock");
        true
    }

    async fn restart(&self) -> bool {
        self.0.state().records.clear();
        true
    }

    async fn stop(&self) -> bool {
        self.0.state().is_stopped = true;
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        self.0.state().is_stalled = stalled;
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.client().await))
    }
}

mod with_clock_and_watch {
    lock_testkit::backend_tests!(fixture = super::Records<true>);
}

mod with_swaps_only {
    lock_testkit::backend_tests!(fixture = super::Records<false>);
}

mod distant_with_clock_and_watch {
    lock_testkit::backend_tests!(fixture = super::Records<true, true>);
}

mod distant_with_swaps_only {
    lock_testkit::backend_tests!(fixture = super::Records<false, true>);
}
