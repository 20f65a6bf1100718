//! Backends with one flaw each, around the reference store.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lock_core::{ForceRelease, LockKey};
use lock_testkit::{Ability, Fixture, Gap};

mod attempt;
mod backend;
mod client;
mod flaw;
mod force;
mod table;
mod verdicts;
mod wakeups;

pub(crate) use client::Broken;
pub(crate) use flaw::Flaw;
pub(crate) use table::TABLE;
pub(crate) use verdicts::Verdict;

/// The environment variable that gives all backends of a process [`Flaw::LeaksMemory`].
pub(crate) const LEAKS: &str = "FENCELOCK_TEST_LEAKS";

thread_local! {
    /// The flaw of the backends that this thread starts.
    pub(crate) static FLAW: Cell<Flaw> = Cell::new(match std::env::var_os(LEAKS) {
        Some(_) => Flaw::LeaksMemory,
        None => Flaw::Nothing,
    });
}

/// A store with clients that all have this thread's [`FLAW`], in virtual or in real time.
pub(crate) struct BrokenStore<const PAUSED: bool = true>(Broken);

impl<const PAUSED: bool> Fixture for BrokenStore<PAUSED> {
    type Backend = Broken;
    const PAUSED: bool = PAUSED;
    const GAPS: &[Gap] = &[Gap::Processes];
    const ALSO: &[Ability] = Ability::ALL;

    async fn start() -> Self {
        Self(Broken::new(FLAW.get()))
    }

    async fn client(&self) -> Broken {
        self.0.client()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.0.honest.evict(key.as_str());
        true
    }

    async fn expire(&self, key: &LockKey) -> bool {
        self.0.honest.expire(key.as_str());
        // Like a fixture that deletes the row of an entry, and so hides what the store does with
        // one that has ended.
        self.0.store.granted.lock().unwrap().remove(key.as_str());
        true
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        let mut obstructed = self.0.store.obstructed.lock().unwrap();
        obstructed.insert(key.as_str().to_owned())
    }

    async fn stop(&self) -> bool {
        self.0.store.is_stopped.store(true, Ordering::SeqCst);
        true
    }

    async fn restart(&self) -> bool {
        match FLAW.get() {
            Flaw::ForgetsOnRestart | Flaw::ForgetsAndRenews => {
                self.0.honest.entries().keys().for_each(|key| {
                    self.0.honest.evict(key);
                })
            }
            Flaw::ForgetsTokensOnRestart => {
                let newest = self.0.store.newest.load(Ordering::SeqCst);
                self.0.store.forgotten.store(newest, Ordering::SeqCst);
            }
            _ => {}
        }
        self.cut_connections().await
    }

    async fn stall(&self, stalled: bool) -> bool {
        self.0.store.is_stalled.send_replace(stalled);
        true
    }

    async fn cut_connections(&self) -> bool {
        self.0.store.cuts.fetch_add(1, Ordering::SeqCst);
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.0.client()))
    }
}
