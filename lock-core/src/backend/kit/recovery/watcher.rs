//! Watches the servers of a backend for a restart or a failover.
//!
//! A new server may have lost its markers, and waits only briefly for the reports of holders. So
//! each server has one task that lets the store report, twice a second. The task runs while a lock
//! may be held there, and for one pause after the last use, because a kept lock has no holder.
//!
//! It runs on the thread of the renewals. So it works while the application blocks its own
//! runtimes, and shares the connection of the renewals.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use tokio::runtime::Handle;

use super::RecoveryPause;
use crate::backend::Holders;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{self, Deadline, Moment};
use crate::runtime::mutex::lock;
use crate::runtime::task::AbortOnDrop;
use crate::runtime::threads::RENEWALS;
use crate::runtime::timer;
use crate::types::key::LockKey;

/// A store's side of the watch on one server.
#[async_trait]
pub trait WatchedServer: Send + Sync + 'static {
    /// Updates those of `markers` that the server may lack, or that are a refresh interval behind
    /// their last use. Otherwise it sends nothing. A failure is left to the next call.
    ///
    /// While a lock `is_held`, the store needs a connection that the application cannot block.
    async fn report(&self, markers: &[MarkerActivity], is_held: bool) -> Sighting;

    /// Whether the store knows that no report is due. That saves a pass over thousands of markers.
    fn is_up_to_date(&self) -> bool {
        false
    }
}

/// Whether a store has seen a server with another identity, since it last said so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sighting {
    /// It has not.
    SameServer,
    /// It has, so entries may be lost.
    OtherServer,
}

/// The use of the locks that one marker covers.
#[derive(Debug, Clone)]
pub struct MarkerActivity {
    /// The lock that was used last, which leads to the marker's server.
    pub key: LockKey,
    /// The time of that use.
    pub last_use: Moment,
    /// The latest expiry of an entry.
    expiry: Deadline,
}

/// The tasks that watch the servers of one backend. They end when this is dropped.
#[derive(Default)]
pub struct Watcher(Arc<State>);

#[derive(Default)]
struct State {
    holders: Mutex<Vec<Holders>>,
    servers: Mutex<HashMap<u16, Server>>,
}

struct Server {
    markers: HashMap<u64, MarkerActivity>,
    task: AbortOnDrop,
}

impl Watcher {
    /// See [`LockBackend::add_holders`](crate::LockBackend::add_holders).
    pub fn add_holders(&self, holders: Holders) {
        let mut all = lock(&self.0.holders);
        all.retain(|holders| !holders.are_gone());
        all.push(holders);
    }

    /// Records an attempt or a renewal of `key` for `ttl`. The store chooses the numbers of the
    /// `server` and of its `marker`. If the server has no task, `watch` supplies its work.
    pub fn note_use(
        &self,
        (server, marker): (u16, u64),
        key: &LockKey,
        ttl: Duration,
        watch: &dyn Fn() -> (Box<dyn WatchedServer>, RecoveryPause),
    ) {
        let now = Moment::now();
        let mut servers = lock(&self.0.servers);
        // A task has also ended if it ran on the runtime of a test.
        if servers
            .get(&server)
            .is_none_or(|known| known.task.0.is_finished())
        {
            let (watched, pause) = watch();
            let Some(task) = self.start(server, watched, pause) else {
                return;
            };
            let markers = HashMap::new();
            servers.insert(server, Server { markers, task });
        }
        let Some(server) = servers.get_mut(&server) else {
            return;
        };
        let known_expiry = server.markers.get(&marker).map(|known| known.expiry);
        let expiry = now.after(ttl);
        let activity = MarkerActivity {
            key: key.clone(),
            last_use: now,
            expiry: known_expiry.map_or(expiry, |known| known.later(expiry)),
        };
        server.markers.insert(marker, activity);
    }

    fn start(
        &self,
        server: u16,
        watched: Box<dyn WatchedServer>,
        pause: RecoveryPause,
    ) -> Option<AbortOnDrop> {
        // The library's thread does not see a clock that a test has paused.
        let thread = (!clock::is_virtual()).then(|| RENEWALS.get()).flatten();
        let runtime = match &thread {
            Some(thread) => thread.runtime.clone(),
            None => Handle::try_current().ok()?,
        };
        let state = Arc::downgrade(&self.0);
        Some(AbortOnDrop(runtime.spawn(boxed(async move {
            let _thread = thread;
            watch(&state, server, &*watched, pause).await;
        }))))
    }
}

async fn watch(
    state: &Weak<State>,
    server: u16,
    watched: &dyn WatchedServer,
    pause: RecoveryPause,
) {
    loop {
        timer::sleep(RecoveryPause::REPORT_INTERVAL).await;
        if watched.is_up_to_date() {
            continue;
        }
        let is_held = holders(state).iter().any(Holders::hold_any);
        let markers = state
            .upgrade()
            .map(|state| state.active_markers(server, pause, is_held));
        let Some(markers) = markers.filter(|markers| !markers.is_empty()) else {
            return;
        };
        if watched.report(&markers, is_held).await == Sighting::OtherServer {
            holders(state).iter().for_each(Holders::check_all);
        }
    }
}

/// Returns a copy, because the engine's mutexes must not be locked under ours.
fn holders(state: &Weak<State>) -> Vec<Holders> {
    let holders = state.upgrade().map(|state| lock(&state.holders).clone());
    holders.unwrap_or_default()
}

impl State {
    /// Returns the markers of `server` that still need reports, and forgets the others. Forgets the
    /// server with its last marker.
    fn active_markers(
        &self,
        server: u16,
        pause: RecoveryPause,
        is_held: bool,
    ) -> Vec<MarkerActivity> {
        let now = Moment::now();
        let mut servers = lock(&self.servers);
        let Some(Server { markers, .. }) = servers.get_mut(&server) else {
            return Vec::new();
        };
        markers.retain(|_, marker| {
            let may_be_held = is_held && !marker.expiry.left(&now).is_zero();
            may_be_held || marker.last_use.until(&now) < pause.length()
        });
        let active = Vec::from_iter(markers.values().cloned());
        if active.is_empty() {
            servers.remove(&server);
        }
        active
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watcher")
    }
}

#[cfg(test)]
mod tests;
