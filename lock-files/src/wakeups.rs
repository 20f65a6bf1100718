//! Subscriptions to wake-ups, and leaving the queue.

use std::fmt;
use std::slice;
use std::sync::Arc;

use async_trait::async_trait;
use lock_core::backend::kit::Subscription;
use lock_core::backend::{BackendError, LockKey, Place, Wakeup, Wakeups};
use lock_record::rules::Step;

use crate::client::{Client, IfMissing};
use crate::clock::Reading;
use crate::format::Content;

pub(crate) struct FileWakeups(pub(crate) Arc<Client>);

/// A subscription. It keeps the client's pipe open.
struct FileWakeup {
    client: Arc<Client>,
    subscription: Subscription,
    /// For a subscriber without a place in the queue: its line in the file of this key.
    watcher: Option<(LockKey, Place)>,
}

#[async_trait]
impl Wakeups for FileWakeups {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let (client, is_watcher) = (&self.0, place.is_none());
        let new_place = || client.inbox.new_place(&Reading::now());
        let place = place.cloned().unwrap_or_else(new_place);
        let wakeup = FileWakeup {
            client: Arc::clone(client),
            subscription: client.inbox.subscribe(&client.directory, &place)?,
            watcher: is_watcher.then(|| (key.clone(), place.clone())),
        };
        if is_watcher {
            let step = |content: &mut Content, _: &Reading| {
                content.watchers.push(place.clone());
                Ok(Step::changed(()))
            };
            client.change(key, IfMissing::Create, step).await?;
        }
        Ok(Box::new(wakeup))
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        let places = slice::from_ref(place);
        let step = |content: &mut Content, _: &Reading| Ok(content.state.leave(places));
        self.0.change(key, IfMissing::Leave, step).await
    }
}

#[async_trait]
impl Wakeup for FileWakeup {
    async fn notified(&mut self) {
        self.subscription.woken().await;
    }
}

impl Drop for FileWakeup {
    fn drop(&mut self) {
        // If this fails, the first release after this client has exited removes the line.
        if let Some((key, place)) = &self.watcher {
            self.client.try_remove(key, slice::from_ref(place));
        }
    }
}

impl fmt::Debug for FileWakeups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.0.directory.path;
        f.debug_tuple("FileWakeups").field(path).finish()
    }
}

impl fmt::Debug for FileWakeup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.subscription.fmt(f)
    }
}
