//! Requests that are due, but must wait until the backend call in flight has finished.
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

    /// If a task is already sending the requests whose rounded timeout is `class`, moves `items` to
    /// that task's waiting list and returns `true`. If there is no such task, creates an empty list
    /// and returns `false`. The caller must then send `items` itself, and also every request that
    /// is later added to the new list.
    pub(crate) fn join_or_open(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        if let Some(list) = lists.get_mut(&class) {
            list.append(items);
            return true;
        }
        lists.insert(class, Vec::new());
        false
    }

    /// Moves the waiting requests whose rounded timeout is `class` to the end of `items`. If
    /// `items` is still empty, the calling task has nothing left to send, and the waiting list for
    /// that timeout is removed. Returns whether the list still exists.
    pub(crate) fn take_or_close(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        items.append(lists.entry(class).or_default());
        if items.is_empty() {
            lists.remove(&class);
        }
        !items.is_empty()
    }

    /// Removes the waiting list for requests whose rounded timeout is `class`, and returns the
    /// requests that were in it.
    pub(crate) fn close(&self, class: Duration) -> Vec<T> {
        lock(&self.0).remove(&class).unwrap_or_default()
    }
}
