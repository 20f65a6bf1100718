//! Defers work until a wait queue's mutex is unlocked.
//!
//! Wakers and destructors run code of the application or of a backend. That code may use the same
//! lock again, which would deadlock if the wait queue's mutex were still locked. So a function that
//! changes a queue returns the wakers to wake and the values to drop, and its caller handles them
//! after it has unlocked the mutex.

use std::task::Waker;

use super::state::WaitQueue;
use crate::engine::subscription::StoreSession;
use crate::telemetry::catch_panic;

/// The work that must wait until a wait queue's mutex is unlocked: waking tasks, and dropping
/// wakers, queues and subscriptions. Each of these actions can run code that locks the mutex again.
#[must_use = "the next waiter is woken only if `run` is called"]
pub(crate) struct AfterUnlock<H> {
    wake: Option<Waker>,
    /// The wakers of the tasks that may now start to send attempts. These tasks wait for a read
    /// lock or a semaphore, where several waiters can send attempts concurrently.
    joining: Vec<Waker>,
    _dropped: (
        Option<Waker>,
        Option<WaitQueue<H>>,
        Option<Box<StoreSession>>,
    ),
}

impl<H> AfterUnlock<H> {
    pub(super) fn wake(waker: Option<Waker>) -> Self {
        Self {
            wake: waker,
            joining: Vec::new(),
            _dropped: (None, None, None),
        }
    }

    /// Defers waking the tasks in `joining` until the wait queue's mutex is unlocked. They are
    /// waiters for a read lock or a semaphore that may now become additional queue heads, and send
    /// attempts concurrently.
    pub(super) fn wake_joining(joining: Vec<Waker>) -> Self {
        Self {
            joining,
            ..Self::wake(None)
        }
    }

    pub(super) fn drop_queue(queue: Option<WaitQueue<H>>) -> Self {
        Self {
            wake: None,
            joining: Vec::new(),
            _dropped: (None, queue, None),
        }
    }

    pub(super) fn with_session(mut self, session: Option<Box<StoreSession>>) -> Self {
        self._dropped.2 = session;
        self
    }

    pub(super) fn with_waker(mut self, dropped: Option<Waker>) -> Self {
        self._dropped.0 = dropped;
        self
    }

    pub(crate) fn run(self) {
        for waker in self.wake.into_iter().chain(self.joining) {
            catch_panic(|| waker.wake());
        }
    }
}
