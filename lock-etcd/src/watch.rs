//! Wakes waiters when a key of their lock is deleted: by a release, or at the end of its lease.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::SharedRuntime;
use lock_core::backend::kit::Backoff;
use lock_core::{BackendError, LockKey, Moment, Place, Wakeup, Wakeups};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::client::messages::Watch;
use crate::client::{Client, Events, Keys};
use crate::layout::Folder;

/// A watch that lasts this long has worked, and is replaced without a long pause.
const STABLE: Duration = Duration::from_secs(5);

/// Each subscription is a stream of the backend's connection, with a task that reads it.
#[derive(Debug)]
pub(crate) struct Watches {
    pub(crate) client: Client,
    pub(crate) folder: Folder,
    pub(crate) runtime: SharedRuntime,
}

#[async_trait]
impl Wakeups for Watches {
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let watch = Keys::beginning_with(self.folder.directory(key).as_bytes()).watch_deletions();
        let events = self.client.watch(&watch).await?;
        let notify = Arc::new(Notify::new());
        let task = follow(self.client.clone(), watch, events, Arc::clone(&notify));
        let task = self.runtime.handle().spawn(task);
        Ok(Box::new(Subscription { notify, task }))
    }

    async fn leave(&self, _: &LockKey, _: &Place) -> Result<(), BackendError> {
        Ok(())
    }
}

/// A new watch begins at the present, because earlier revisions may be compacted. So the waiter is
/// woken after each gap.
async fn follow(client: Client, watch: Watch, mut events: Events, notify: Arc<Notify>) {
    let mut backoff = Backoff::default();
    loop {
        let start = Moment::now();
        while events.next().await {
            notify.notify_one();
        }
        drop(events);
        notify.notify_one();
        if start.elapsed() >= STABLE {
            backoff.reset();
        }
        events = loop {
            sleep(backoff.next_pause()).await;
            // The time limit lets a silent connection be replaced.
            if let Ok(Ok(events)) = tokio::time::timeout(STABLE, client.watch(&watch)).await {
                break events;
            }
        };
        notify.notify_one();
    }
}

#[derive(Debug)]
struct Subscription {
    notify: Arc<Notify>,
    task: JoinHandle<()>,
}

#[async_trait]
impl Wakeup for Subscription {
    async fn notified(&mut self) {
        self.notify.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.task.abort();
    }
}
