//! The waiters of a store that wait for a message, by key.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use tokio::sync::Notify;

use super::lock;
use crate::backend::Wakeup;

/// The subscribers to wake-ups, by key. Clones share them.
///
/// The store's task that receives messages calls [`wake`](Self::wake) for each. It calls
/// [`wake_all`](Self::wake_all) whenever messages may have been lost: when its connection ends, and
/// when the next one is ready.
///
/// A key is whatever the store's messages name. `T` is what the store needs to tell the subscribers
/// of one key apart, such as their positions in its queue.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::backend::Wakeup;
/// use fencelock::backend::kit::Subscribers;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let subscribers = Subscribers::default();
/// let mut wakeup: Box<dyn Wakeup> = Box::new(subscribers.subscribe(["job"], ()));
/// subscribers.wake("job");
/// wakeup.notified().await;
/// drop(wakeup);
/// assert!(subscribers.is_empty());
/// # }
/// ```
pub struct Subscribers<T = ()>(Arc<Mutex<ByKey<T>>>);

type ByKey<T> = HashMap<String, Vec<Arc<Subscriber<T>>>>;

struct Subscriber<T> {
    /// Keeps one wake-up until the subscriber waits.
    notify: Notify,
    data: T,
}

/// One entry of [`Subscribers`]. Dropping it unsubscribes.
pub struct Subscription<T = ()> {
    subscribers: Subscribers<T>,
    keys: Vec<String>,
    subscriber: Arc<Subscriber<T>>,
}

impl<T> Subscribers<T> {
    /// Adds a subscriber that receives all later wake-ups for any of `keys`.
    pub fn subscribe(
        &self,
        keys: impl IntoIterator<Item = impl Into<String>>,
        data: T,
    ) -> Subscription<T> {
        let keys: Vec<String> = keys.into_iter().map(Into::into).collect();
        let notify = Notify::new();
        let subscriber = Arc::new(Subscriber { notify, data });
        let mut by_key = lock(&self.0);
        for key in &keys {
            let of_key = by_key.entry(key.clone()).or_default();
            of_key.push(Arc::clone(&subscriber));
        }
        drop(by_key);
        Subscription {
            subscribers: self.clone(),
            keys,
            subscriber,
        }
    }

    /// Wakes the subscribers of `key`.
    pub fn wake(&self, key: &str) {
        self.wake_if(key, |_| true);
    }

    /// Wakes the subscribers of `key` for which `is_meant` is true. Returns whether there was one.
    pub fn wake_if(&self, key: &str, is_meant: impl Fn(&T) -> bool) -> bool {
        let mut meant = lock(&self.0).get(key).cloned().unwrap_or_default();
        meant.retain(|subscriber| is_meant(&subscriber.data));
        wake(&meant);
        !meant.is_empty()
    }

    /// Wakes all subscribers.
    pub fn wake_all(&self) {
        let all: Vec<_> = lock(&self.0).values().flatten().cloned().collect();
        wake(&all);
    }

    /// Whether `is_meant` accepts the data of any subscriber.
    pub fn any(&self, is_meant: impl Fn(&T) -> bool) -> bool {
        let by_key = lock(&self.0);
        let mut subscribers = by_key.values().flatten();
        subscribers.any(|subscriber| is_meant(&subscriber.data))
    }

    /// Calls `visit` with the data of each subscriber of `key`.
    pub fn for_key(&self, key: &str, visit: impl Fn(&T)) {
        for subscriber in lock(&self.0).get(key).into_iter().flatten() {
            visit(&subscriber.data);
        }
    }

    /// The keys that have subscribers.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        lock(&self.0).keys().cloned().collect()
    }

    /// Whether `key` has subscribers.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        lock(&self.0).contains_key(key)
    }

    /// The number of keys that have subscribers.
    #[must_use]
    pub fn len(&self) -> usize {
        lock(&self.0).len()
    }

    /// Whether there are no subscribers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The mutex must not be locked, because this runs the wakers of other code.
fn wake<T>(subscribers: &[Arc<Subscriber<T>>]) {
    for subscriber in subscribers {
        subscriber.notify.notify_one();
    }
}

impl<T> Default for Subscribers<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Clone for Subscribers<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for Subscribers<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Subscribers({} keys)", self.len())
    }
}

impl<T> Subscription<T> {
    /// The value that was given to [`Subscribers::subscribe`].
    #[must_use]
    pub fn data(&self) -> &T {
        &self.subscriber.data
    }

    /// Waits for a wake-up. Returns immediately if one arrived before the call.
    ///
    /// # Cancel safety
    ///
    /// No wake-up is lost.
    pub async fn woken(&self) {
        self.subscriber.notify.notified().await;
    }
}

#[async_trait]
impl<T: Send + Sync> Wakeup for Subscription<T> {
    async fn notified(&mut self) {
        self.woken().await;
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        let mut by_key = lock(&self.subscribers.0);
        for key in &self.keys {
            let Some(of_key) = by_key.get_mut(key) else {
                continue;
            };
            of_key.retain(|other| !Arc::ptr_eq(other, &self.subscriber));
            if of_key.is_empty() {
                by_key.remove(key);
            }
        }
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Subscription").field(&self.keys).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn is_woken<T>(subscription: &Subscription<T>) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        pin!(subscription.woken()).poll(&mut context).is_ready()
    }

    #[test]
    fn a_wake_up_reaches_the_subscribers_that_it_is_for_once() {
        let subscribers = Subscribers::default();
        let all = [
            subscribers.subscribe(["a"], 1),
            subscribers.subscribe(["a", "b"], 2),
            subscribers.subscribe(["c"], 3),
        ];
        let woken = || all.each_ref().map(is_woken);
        subscribers.wake("a");
        assert_eq!(woken(), [true, true, false]);
        assert_eq!(woken(), [false; 3]);
        subscribers.wake("b");
        assert_eq!(woken(), [false, true, false]);
        assert!(subscribers.wake_if("a", |place| *place == 1));
        assert!(!subscribers.wake_if("a", |place| *place == 3));
        assert_eq!(woken(), [true, false, false]);
        subscribers.wake_all();
        assert_eq!(woken(), [true; 3]);
    }

    #[test]
    fn a_key_is_forgotten_with_its_last_subscriber() {
        let subscribers = Subscribers::default();
        let first = subscribers.subscribe(["a"], ());
        drop(subscribers.subscribe(["a", "b"], ()));
        assert_eq!(subscribers.keys(), ["a"]);
        assert!(subscribers.contains("a") && !subscribers.contains("b"));
        drop(first);
        assert!(subscribers.is_empty());
    }

    #[test]
    fn a_wait_that_is_dropped_after_its_wake_up_loses_nothing() {
        let subscribers = Subscribers::default();
        let subscription = subscribers.subscribe(["a"], ());
        let mut waiting = Box::pin(subscription.woken());
        let mut context = Context::from_waker(Waker::noop());
        assert!(waiting.as_mut().poll(&mut context).is_pending());
        subscribers.wake("a");
        drop(waiting);
        assert!(is_woken(&subscription));
    }
}
