//! Keeps the heavy cases of one program from starving each other.

use std::sync::{Mutex, RwLock};

use crate::case::Case;
use crate::fixture::Fixture;
use crate::gap::Gap;
use crate::runner::busy_client;
use crate::runner::tag::Tag;

/// Whether [`Fixture::SKIPS_HEAVY_CASES`] applies to `case`.
pub(crate) fn is_skipped<F: Fixture>(case: &Case) -> bool {
    F::SKIPS_HEAVY_CASES && has_many_requests(case)
}

fn has_many_requests(case: &Case) -> bool {
    case.has_tag(&Tag::Heavy) || case.has_tag(&Tag::Paced)
}

/// Decides which other cases a case waits for. On a [slow](Fixture::SLOW) store, a heavy case would
/// also starve the light ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Light,
    Heavy,
    LightOnSlowStore,
    HeavyOnSlowStore,
}

impl Load {
    pub(crate) fn of(case: &Case) -> Self {
        if case.has_tag(&Tag::Heavy) {
            Self::Heavy
        } else {
            Self::Light
        }
    }

    pub(crate) fn on_slow_store(case: &Case, test: &str) -> Self {
        let needs_server = |need| matches!(need, &Gap::Restart | &Gap::Stall);
        let is_heavy = has_many_requests(case) || busy_client::is_used_by(test);
        if is_heavy || case.needs.iter().any(needs_server) {
            Self::HeavyOnSlowStore
        } else {
            Self::LightOnSlowStore
        }
    }

    /// The turn lasts until the result is dropped. A failed case poisons these locks, but their
    /// errors contain the guards.
    pub(crate) fn wait_for_turn(self) -> impl Sized {
        static HEAVY: Mutex<()> = Mutex::new(());
        static SLOW_STORES: RwLock<()> = RwLock::new(());
        (
            (self == Self::LightOnSlowStore).then(|| SLOW_STORES.read()),
            (self == Self::HeavyOnSlowStore).then(|| SLOW_STORES.write()),
            matches!(self, Self::Heavy | Self::HeavyOnSlowStore).then(|| HEAVY.lock()),
        )
    }
}
