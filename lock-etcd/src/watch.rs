//! Wakes waiters when a key of their lock is deleted: by a release, or when its lease expires.
//!
//! A waiter in the queue watches only its predecessor, so a release wakes only the waiters at the
//! front of the queue.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::kit::{AbortOnDrop, Backoff, boxed};
use lock_core::backend::{BackendError, LockKey, Moment, Place, SharedRuntime, Wakeup, Wakeups};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::client::{Events, Keys};
use crate::entry::{Entries, Waiter};
use crate::layout::{Directory, Reach};
use crate::line::{Line, Position};
use crate::locks::{Store, Ticket};

/// A watch that lasts this long counts as healthy, so the backoff is reset when it fails.
const STABLE: Duration = Duration::from_secs(5);

/// Each subscription is a stream of the backend's connection, with a task that reads it.
#[derive(Debug)]
pub(crate) struct Watches {
    pub(crate) store: Arc<Store>,
    pub(crate) runtime: SharedRuntime,
}

#[async_trait]
impl Wakeups for Watches {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let (ticket, notify) = (place.and_then(Ticket::parse), Arc::new(Notify::new()));
        let mut watcher = Watcher {
            store: Arc::clone(&self.store),
            key: key.clone(),
            directory: self
                .store
                .folder
                .directory_and_queue(key)
                .with_reach(Reach::Last),
            waiter: ticket.map(|ticket| ticket.waiter),
            predecessor: None,
            woken: None,
            notify: Arc::clone(&notify),
        };
        if let Some(Ticket { waiter, ttl, claim }) = ticket {
            // Subscribing again must not make the waiter lose its position.
            if claim == 0 && self.store.waiters.position(waiter.id).is_none() {
                let entered = self.store.enqueue(&watcher.directory, waiter, ttl, None);
                watcher.look_at(&entered.await?);
            }
        }
        let events = watcher.watch(Position::reach).await?;
        if let Some(waiter) = watcher.waiter {
            // Do this last, because only the task can wake a waiter that is no longer polled.
            self.store.waiters.subscribe(waiter.id, watcher.woken);
        }
        let _task = AbortOnDrop(self.runtime.handle().spawn(boxed(watcher.follow(events))));
        Ok(Box::new(Subscription { notify, _task }))
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        let Some(ticket) = Ticket::parse(place) else {
            return Ok(());
        };
        self.store
            .leave(&self.store.folder.directory_and_queue(key), ticket.waiter)
            .await
    }
}

struct Watcher {
    store: Arc<Store>,
    key: LockKey,
    directory: Directory,
    waiter: Option<Waiter>,
    /// The key to watch. `None` for the whole directory.
    predecessor: Option<Vec<u8>>,
    woken: Option<Moment>,
    notify: Arc<Notify>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        if let Some(waiter) = self.waiter {
            self.store.waiters.unsubscribe(waiter.id);
        }
    }
}

/// The part of the queue to read after the waiter has moved, when its old neighbours prove nothing.
fn all_before(position: Position) -> Reach {
    Reach::Before(position.revision)
}

impl Watcher {
    fn wake(&mut self) {
        self.woken = Some(Moment::now());
        if let Some(waiter) = self.waiter {
            self.store.waiters.wake(waiter.id);
        }
        self.notify.notify_one();
    }

    /// Wakes the waiter if it can proceed. Returns whether it has the same predecessor as before.
    fn look_at(&mut self, entries: &Entries) -> bool {
        let line = self.waiter.map(|waiter| Line::new(entries, waiter));
        if line
            .as_ref()
            .is_some_and(|it| it.has_room(true) || it.must_go_back())
        {
            self.wake();
        }
        let predecessor = line
            .and_then(|it| it.predecessor())
            .map(|it| it.key.clone());
        std::mem::replace(&mut self.predecessor, predecessor) == self.predecessor
    }

    /// A watch starts at the current revision, because earlier ones may be compacted, and etcd
    /// takes up to 100 ms to replay them. So a read must follow.
    async fn watch(&mut self, reach: fn(Position) -> Reach) -> Result<Events, BackendError> {
        loop {
            let keys = match &self.predecessor {
                Some(key) => Keys::one(key),
                None => Keys::beginning_with(self.directory.as_bytes()),
            };
            let events = self.store.client.watch(&keys.watch_deletions()).await?;
            let Some(waiter) = self.waiter else {
                return Ok(events);
            };
            let reach = self
                .store
                .waiters
                .position(waiter.id)
                .map_or(Reach::All, reach);
            let snapshot = self
                .store
                .look(&self.key, (waiter, true), reach, None)
                .await?;
            if self.look_at(&snapshot.entries) {
                return Ok(events);
            }
        }
    }

    async fn follow(mut self, mut events: Events) {
        let mut backoff = Backoff::default();
        loop {
            let start = Moment::now();
            while events.next().await {
                if self.predecessor.take().is_none() {
                    self.wake();
                } else if let Ok(Ok(next)) = timeout(STABLE, self.watch(all_before)).await {
                    events = next;
                } else {
                    break;
                }
            }
            drop(events);
            // Events may be lost until the next watch.
            self.wake();
            if start.elapsed() >= STABLE {
                backoff.reset();
            }
            events = loop {
                sleep(backoff.next_pause()).await;
                // The timeout lets an unresponsive connection be replaced.
                if let Ok(Ok(events)) = timeout(STABLE, self.watch(all_before)).await {
                    break events;
                }
            };
            self.wake();
        }
    }
}

#[derive(Debug)]
struct Subscription {
    notify: Arc<Notify>,
    _task: AbortOnDrop,
}

#[async_trait]
impl Wakeup for Subscription {
    async fn notified(&mut self) {
        self.notify.notified().await;
    }
}
