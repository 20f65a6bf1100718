//! A holder's record of its lock.

use std::time::Duration;

use fencelock::LockGuard;
use lock_testkit::Held;

/// A hold in the history that ends when it is dropped. In `with`, that happens before the lock is
/// released. The hold of a process that is killed ends with its deadline.
pub(super) struct Belief(Option<Held>);

impl Belief {
    pub(super) const fn new(hold: Held) -> Self {
        Self(Some(hold))
    }

    pub(super) fn renewed(&self, guard: &LockGuard) {
        if let Some(hold) = &self.0 {
            hold.renewed(guard);
        }
    }

    pub(super) fn shortening(&self, ttl: Duration) {
        if let Some(hold) = &self.0 {
            hold.shortening(ttl);
        }
    }

    pub(super) fn released(mut self) {
        if let Some(hold) = self.0.take() {
            hold.released();
        }
    }
}

impl Drop for Belief {
    fn drop(&mut self) {
        if let Some(hold) = self.0.take() {
            hold.lost();
        }
    }
}
