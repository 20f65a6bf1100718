//! The items that are due, and wait for a call that is in flight.
//!
//! A list exists exactly while a task works on it. Opening, joining and closing each take one step
//! under the mutex, so no item is left in a list whose task has ended.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::runtime::mutex::lock;

/// A list of waiting items for each class of timeouts with a call in flight.
pub(crate) struct Backlog<T>(Mutex<BTreeMap<Duration, Vec<T>>>);

impl<T> Backlog<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Moves `items` to the list for `class`, and returns `true`. If there is none, opens an
    /// empty one, and the caller must work on it.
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
