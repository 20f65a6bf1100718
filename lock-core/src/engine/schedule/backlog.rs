//! Requests that are due, but must wait until the backend call in flight has finished.
//!
//! A list exists exactly as long as a task is draining it. Opening, joining and closing a list are
//! each atomic under the mutex, so an item is never added to a list whose task has ended.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::runtime::mutex::lock;

/// One list of waiting items for each timeout class that has a call in flight.
pub(crate) struct Backlog<T>(Mutex<BTreeMap<Duration, Vec<T>>>);

impl<T> Backlog<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Moves `items` to the list for `class`, and returns `true`. If there is no such list, opens
    /// an empty one and returns `false`. The caller must then send `items` itself, and drain the
    /// new list.
    pub(crate) fn join_or_open(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        if let Some(list) = lists.get_mut(&class) {
            list.append(items);
            return true;
        }
        lists.insert(class, Vec::new());
        false
    }

    /// Moves the waiting items to the end of `items`. If `items` is still empty, closes the list.
    /// Returns whether the list is still open.
    pub(crate) fn take_or_close(&self, class: Duration, items: &mut Vec<T>) -> bool {
        let mut lists = lock(&self.0);
        items.append(lists.entry(class).or_default());
        if items.is_empty() {
            lists.remove(&class);
        }
        !items.is_empty()
    }

    /// Closes the list, and returns its items.
    pub(crate) fn close(&self, class: Duration) -> Vec<T> {
        lock(&self.0).remove(&class).unwrap_or_default()
    }
}
