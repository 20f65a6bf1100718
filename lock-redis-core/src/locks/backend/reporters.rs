//! Tells a server that has restarted or was promoted that this backend may still hold locks.
//!
//! Such a server may have lost the marker too, and waits only briefly for a report. So one task for
//! each marker in use checks that the connection is open, until the last use is one pause old. The
//! task also keeps the marker fresh for a holder that only renews. Otherwise it sends nothing.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, Weak};

use lock_core::backend::kit::{AbortOnDrop, RecoveryPause, boxed, current_runtime, lock};
use lock_core::backend::{LockKey, Moment};

use super::Backend;
use crate::topology::Deployment;
use crate::topology::admission::{Conditions, MarkerUse};
use crate::topology::marker::{MarkerId, Recovery};

/// The tasks of one runtime. They end when this is dropped.
pub(super) type Reporters = Mutex<HashMap<MarkerId, Reporter>>;

pub(super) struct Reporter {
    /// The lock that was used last, which leads to the marker's server.
    key: LockKey,
    last_use: Moment,
    _task: AbortOnDrop,
}

impl Backend {
    /// Records that the server has responded to an attempt or a renewal for each of `keys`.
    pub(super) fn note_use<'a>(&self, keys: impl IntoIterator<Item = &'a LockKey>) {
        if self.recovery.pause.is_off() || self.is_native() {
            return;
        }
        let reporters = self.reporters.get(Reporters::default);
        let (Ok(reporters), Ok(runtime)) = (reporters, current_runtime()) else {
            return;
        };
        let now = Moment::now();
        for key in keys {
            let id = self.deployment.marker_of(key);
            match lock(&reporters).entry(id) {
                Entry::Occupied(mut entry) => {
                    let reporter = entry.get_mut();
                    reporter.key.clone_from(key);
                    reporter.last_use = now;
                }
                Entry::Vacant(entry) => {
                    let deployment = Arc::downgrade(&self.deployment);
                    let recovery = self.recovery.clone();
                    let task = report(deployment, recovery, Arc::downgrade(&reporters), id);
                    entry.insert(Reporter {
                        key: key.clone(),
                        last_use: now,
                        _task: AbortOnDrop(runtime.spawn(boxed(task))),
                    });
                }
            }
        }
    }
}

async fn report(
    deployment: Weak<Deployment>,
    recovery: Recovery,
    reporters: Weak<Reporters>,
    id: MarkerId,
) {
    loop {
        tokio::time::sleep(RecoveryPause::REPORT_INTERVAL).await;
        let last = last_use(&reporters, id, recovery.pause);
        let (Some((key, last_use)), Some(deployment)) = (last, deployment.upgrade()) else {
            return;
        };
        let conditions = Conditions {
            key: Some(&key),
            allows_eviction: true,
            marker: Some(MarkerUse {
                former_slot: id.1,
                ..MarkerUse::new(&recovery)
            }),
        };
        deployment.record_use(conditions, &last_use).await;
    }
}

/// Returns the last use of a marker, or removes its reporter if that use is one `pause` old.
fn last_use(
    reporters: &Weak<Reporters>,
    id: MarkerId,
    pause: RecoveryPause,
) -> Option<(LockKey, Moment)> {
    let reporters = reporters.upgrade()?;
    let mut reporters = lock(&reporters);
    let reporter = reporters.get(&id)?;
    if reporter.last_use.elapsed() >= pause.length() {
        reporters.remove(&id);
        return None;
    }
    Some((reporter.key.clone(), reporter.last_use))
}
