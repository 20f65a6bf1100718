//! Wakes subscribers when the row of a lock has changed.
//!
//! MySQL has no notifications, so one task polls the versions of the watched rows over the pool.
//! Rows that are due together share a statement. The polling interval of a row grows with the time
//! for which it has been watched, so the delay stays a small part of the wait.

use std::collections::HashMap;
use std::mem;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::kit::{Subscribers, Subscription, boxed, lock};
use lock_core::backend::{LockKey, Moment, SharedRuntime};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::login::PACE;
use crate::pool::REPLY_TIMEOUT;
use crate::store::MAX_BATCH;
use crate::table::Table;

const MIN_INTERVAL: Duration = Duration::from_millis(10);
pub(crate) const MAX_INTERVAL: Duration = Duration::from_millis(250);

/// The interval of a row is this fraction of the time for which it has been watched.
const INTERVAL_SHARE: f64 = 1.0 / 8.0;

#[derive(Debug)]
pub(crate) struct Watcher {
    table: Table,
    runtime: SharedRuntime,
    subscribers: Subscribers,
    /// The task runs while this is not empty.
    rows: Mutex<HashMap<LockKey, Watched>>,
    added: Notify,
}

#[derive(Debug)]
struct Watched {
    since: Moment,
    polled: Option<Moment>,
    version: Version,
}

/// The version of a row in the last poll result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    /// No poll has returned a result yet.
    Unknown,
    NoRow,
    Number(u64),
}

impl Watched {
    fn interval(&self, now: &Moment) -> Duration {
        let share = self.since.until(now).mul_f64(INTERVAL_SHARE);
        share.clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    fn due_in(&self, now: &Moment) -> Duration {
        let left = |polled: Moment| self.interval(now).saturating_sub(polled.until(now));
        self.polled.map_or(Duration::ZERO, left)
    }
}

impl Watcher {
    pub(crate) fn new(table: Table, runtime: SharedRuntime) -> Arc<Self> {
        Arc::new(Self {
            table,
            runtime,
            subscribers: Subscribers::default(),
            rows: Mutex::default(),
            added: Notify::new(),
        })
    }

    /// The first poll wakes the subscribers too, because the row may have changed before it.
    pub(crate) fn watch(self: &Arc<Self>, key: &LockKey) -> Subscription {
        let subscription = self.subscribers.subscribe([key.as_str()], ());
        let mut rows = lock(&self.rows);
        if rows.is_empty() {
            self.runtime.handle().spawn(boxed(Arc::clone(self).run()));
        }
        let row = Watched {
            since: Moment::now(),
            polled: None,
            version: Version::Unknown,
        };
        rows.insert(key.clone(), row);
        self.added.notify_one();
        subscription
    }

    async fn run(self: Arc<Self>) {
        while let Some(pause) = self.next_pause() {
            if pause.is_zero() {
                for keys in self.take_due().chunks(MAX_BATCH) {
                    self.poll(keys).await;
                }
            } else {
                let _ = timeout(pause, pin!(self.added.notified())).await;
            }
        }
    }

    /// The time until a row is due. `None` if no subscriber is left.
    fn next_pause(&self) -> Option<Duration> {
        let (mut rows, now) = (lock(&self.rows), Moment::now());
        rows.retain(|key, _| self.subscribers.contains(key.as_str()));
        rows.values().map(|row| row.due_in(&now)).min()
    }

    /// The rows that are due, and those that will be soon.
    fn take_due(&self) -> Vec<LockKey> {
        let (mut rows, now, mut due) = (lock(&self.rows), Moment::now(), Vec::new());
        for (key, row) in rows.iter_mut() {
            if row.due_in(&now).saturating_mul(2) <= row.interval(&now) {
                row.polled = Some(now);
                due.push(key.clone());
            }
        }
        due
    }

    /// A failure loses no wake-up: the next result is compared with the same version.
    async fn poll(&self, keys: &[LockKey]) {
        let start = Moment::now();
        let Ok(versions) = self.table.versions(keys).await else {
            return sleep(PACE).await;
        };
        for key in keys {
            let version = versions.get(key.as_str()).copied();
            let version = version.map_or(Version::NoRow, Version::Number);
            let has_changed =
                |row: &mut Watched| mem::replace(&mut row.version, version) != version;
            let wakes = lock(&self.rows).get_mut(key).is_some_and(has_changed);
            if wakes {
                self.subscribers.wake(key.as_str());
            }
        }
        // With a slow server or high latency, leave most of the connection's time for renewals.
        sleep(start.elapsed().saturating_mul(3).min(REPLY_TIMEOUT)).await;
    }
}
