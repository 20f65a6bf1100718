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

/// The requests that are not sent yet, because an earlier backend call is still in flight. They are
/// grouped by their rounded timeout, and wait only for the call of their own group.
pub(crate) struct Backlog<T>(Mutex<BTreeMap<Duration, Vec<T>>>);

impl<T> Backlog<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Passes the requests in `items` to the task that is already sending requests with the rounded
    /// timeout `class`. Returns whether there is such a task.
    ///
    /// If there is none, `items` is unchanged and the caller becomes that task. It must send
    /// `items`, and all requests that other callers pass to it later.
    pub(crate) fn join_or_open(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        if let Some(list) = lists.get_mut(&class) {
            list.append(items);
            return true;
        }
        lists.insert(class, Vec::new());
        false
    }

    /// Appends the requests from the waiting list of `class` (a rounded timeout) to `items`, and
    /// returns whether `items` has any requests to send. If it has none, the list is removed, and
    /// the calling task is no longer responsible for it.
    pub(crate) fn take_or_close(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        items.append(lists.entry(class).or_default());
        if items.is_empty() {
            lists.remove(&class);
        }
        !items.is_empty()
    }

    /// Removes one group of unsent requests from the backlog, and returns its requests. Requests
    /// are grouped by their rounded timeout, and `class` is the timeout of the group.
    pub(crate) fn close(&self, class: Duration) -> Vec<T> {
        lock(&self.0).remove(&class).unwrap_or_default()
    }
}
