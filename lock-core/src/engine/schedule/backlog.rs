//! The backlog: requests to the store that are due, such as renewals, but must wait until an
//! earlier backend call has finished.
//!
//! The waiting requests are kept in lists. Each list exists exactly as long as a task is taking
//! requests from it and sending them. A list is created, appended to and removed under one mutex,
//! so a request is never added to a list whose task has ended.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::runtime::mutex::lock;

/// Requests, such as renewals, that wait to be sent because an earlier call to the backend is still
/// in flight. Requests with similar timeouts form a group and are sent together. A group waits only
/// for its own previous call, and not for the calls of other groups.
pub(crate) struct Backlog<T>(Mutex<BTreeMap<Duration, Vec<T>>>);

impl<T> Backlog<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Requests are grouped by their rounded timeout, `class`, and at most one task sends the
    /// requests of each group. If the group already has such a task, this method moves `items` to
    /// that task's backlog and returns `true`.
    ///
    /// If there is no such task, `items` is unchanged, and the caller becomes the sender for this
    /// timeout. The caller must then send `items`, and all requests that other callers pass to it
    /// later.
    pub(crate) fn join_or_open(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        if let Some(list) = lists.get_mut(&class) {
            list.append(items);
            return true;
        }
        lists.insert(class, Vec::new());
        false
    }

    /// Moves the unsent requests with the rounded timeout `class` from the backlog to `items`.
    /// Returns whether `items` now has any requests to send.
    ///
    /// If this returns `false`, the calling task is no longer the sender for that timeout. The next
    /// task that has such a request becomes the sender.
    pub(crate) fn take_or_close(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        items.append(lists.entry(class).or_default());
        if items.is_empty() {
            lists.remove(&class);
        }
        !items.is_empty()
    }

    /// Removes and returns all unsent requests whose rounded timeout is `class`. The calling task
    /// is then no longer responsible for sending requests with that timeout.
    pub(crate) fn close(&self, class: Duration) -> Vec<T> {
        lock(&self.0).remove(&class).unwrap_or_default()
    }
}
