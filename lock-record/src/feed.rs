//! Wake-ups from a single stream that reports the key of every write.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::mem;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use lock_core::backend::kit::{Backoff, Subscribers, boxed, lock};
use lock_core::backend::{BackendError, LockKey, Moment, Place, SharedRuntime, Wakeup, Wakeups};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::kit::REQUEST_LIMIT;

/// With more keys than this, the stream is not filtered.
const MAX_FILTER: usize = 1000;

/// A source of streams that report the key of each record that is written in a store.
/// [`FeedWakeups`] reads these streams to wake waiters.
pub trait ChangeFeed: Debug + Send + Sync + 'static {
    /// An open stream. Dropping it closes the stream.
    type Stream: Send;

    /// Whether the store implements [`open_for`](Self::open_for). If this is `true`, the future of
    /// any method of this trait may be dropped before it completes. Default: `false`.
    const FILTERS: bool = false;

    /// Opens a stream that reports every later write. The implementation must apply its own
    /// timeout.
    fn open(&self) -> impl Future<Output = Result<Self::Stream, BackendError>> + Send;

    /// Like [`open`](Self::open), for a stream that needs to report only the writes of `keys`.
    fn open_for(
        &self,
        keys: Vec<String>,
    ) -> impl Future<Output = Result<Self::Stream, BackendError>> + Send {
        drop(keys);
        self.open()
    }

    /// Returns the key of the next write, or `None` after a few seconds without one. Fails if the
    /// stream has ended or is unresponsive.
    fn next(
        &self,
        stream: &mut Self::Stream,
    ) -> impl Future<Output = Result<Option<String>, BackendError>> + Send;
}

/// The [`Wakeups`] of a store with a [`ChangeFeed`]. One background task reads the store's stream
/// of changes, and wakes the subscribers. The stream stays open until no subscriber is left and the
/// newest subscription is at least [`REQUEST_LIMIT`] old.
///
/// When the stream of changes fails, the background task that reads it opens a new stream after a
/// [`Backoff`] delay. The task wakes all subscribers after each failure, and again when the new
/// stream is open, because they may have missed a write.
///
/// If the feed can [filter](ChangeFeed::FILTERS) by key, the task also reopens its stream in two
/// cases:
///
/// - The task narrows the filter to the keys that are in use. It does so at most once per
///   [`REQUEST_LIMIT`].
/// - A waiter subscribes to a key that the filter excludes. The new stream has no filter, so it
///   also covers the keys of later subscriptions.
///
/// So filtering opens at most two streams per `REQUEST_LIMIT`, however many waiters come and go.
#[derive(Debug)]
pub struct FeedWakeups<F>(Arc<Shared<F>>);

#[derive(Debug)]
struct Shared<F> {
    feed: F,
    runtime: SharedRuntime,
    subscribers: Subscribers,
    task: Mutex<Option<Task>>,
}

#[derive(Debug)]
struct Task {
    status: watch::Receiver<Status>,
    abort: AbortHandle,
    last_subscription: Moment,
    /// The keys of the subscriptions since the filter was last chosen.
    recent: BTreeSet<String>,
    /// `None` if the stream reports all keys.
    filter: Option<BTreeSet<String>>,
}

/// Whether a stream is open, or why not. `None` until the attempt to open it has finished.
type Status = Option<Result<(), BackendError>>;

impl<F: ChangeFeed> FeedWakeups<F> {
    /// Creates a source of wake-ups that is driven by the writes that `feed` reports. The first
    /// subscription starts a task on `runtime` that reads the feed.
    pub fn new(feed: F, runtime: SharedRuntime) -> Self {
        Self(Arc::new(Shared {
            feed,
            runtime,
            subscribers: Subscribers::default(),
            task: Mutex::new(None),
        }))
    }

    /// Joins the task if its stream reports `key`, or starts another one.
    fn status(&self, key: &str) -> watch::Receiver<Status> {
        let mut task = lock(&self.0.task);
        let unfit = task.take_if(|task| {
            // The sender of a task that has panicked is gone.
            task.status.has_changed().is_err()
                || task.filter.as_ref().is_some_and(|keys| !keys.contains(key))
        });
        let has_gap = unfit.inspect(|task| task.abort.abort()).is_some();
        let task = task.get_or_insert_with(|| {
            let (sender, status) = watch::channel(None);
            let run = Arc::clone(&self.0).run(sender, has_gap);
            Task {
                status,
                abort: self.0.runtime.handle().spawn(boxed(run)).abort_handle(),
                last_subscription: Moment::now(),
                recent: BTreeSet::new(),
                filter: None,
            }
        });
        task.last_subscription = Moment::now();
        if F::FILTERS && task.recent.len() <= MAX_FILTER {
            task.recent.insert(key.to_owned());
        }
        task.status.clone()
    }
}

#[async_trait]
impl<F: ChangeFeed> Wakeups for FeedWakeups<F> {
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        // Subscribe before joining the task, so that the task cannot exit in between.
        let subscription = self.0.subscribers.subscribe([key.as_str()], ());
        let mut status = self.status(key.as_str());
        let opened = status.wait_for(Option::is_some).await;
        let opened = opened.ok().and_then(|status| status.clone());
        opened
            .unwrap_or_else(|| Err(BackendError::transient("the stream of changes has ended")))?;
        Ok(Box::new(subscription))
    }

    async fn leave(&self, _: &LockKey, _: &Place) -> Result<(), BackendError> {
        Ok(())
    }
}

impl<F: ChangeFeed> Shared<F> {
    async fn run(self: Arc<Self>, status: watch::Sender<Status>, mut has_gap: bool) {
        let mut backoff = Backoff::default();
        'streams: while self.is_needed() {
            let filter = lock(&self.task).as_ref().and_then(|it| it.filter.clone());
            let opened = match filter {
                Some(keys) => self.feed.open_for(Vec::from_iter(keys)).await,
                None => self.feed.open().await,
            };
            status.send_replace(Some(opened.as_ref().map(|_| ()).map_err(Clone::clone)));
            if let Ok(mut stream) = opened {
                if mem::replace(&mut has_gap, true) {
                    self.subscribers.wake_all();
                }
                let since = Moment::now();
                let mut narrowed = since;
                while let Ok(key) = self.feed.next(&mut stream).await {
                    key.inspect(|key| self.subscribers.wake(key));
                    if !self.is_needed() {
                        return;
                    }
                    if F::FILTERS && narrowed.elapsed() >= REQUEST_LIMIT {
                        narrowed = Moment::now();
                        if self.narrow() {
                            continue 'streams;
                        }
                    }
                }
                status.send_replace(None);
                if since.elapsed() >= REQUEST_LIMIT {
                    backoff.reset();
                }
            }
            has_gap = true;
            self.subscribers.wake_all();
            sleep(backoff.next_pause()).await;
        }
    }

    /// Sets the filter to the keys in use. Returns whether it has changed.
    fn narrow(&self) -> bool {
        lock(&self.task).as_mut().is_some_and(|task| {
            let mut keys = mem::take(&mut task.recent);
            keys.extend(self.subscribers.keys());
            let filter = (keys.len() <= MAX_FILTER).then_some(keys);
            mem::replace(&mut task.filter, filter) != task.filter
        })
    }

    /// Whether the task should keep running. If not, the next subscription starts a new one.
    fn is_needed(self: &Arc<Self>) -> bool {
        let mut task = lock(&self.task);
        let has_backend = Arc::strong_count(self) > 1;
        // The waiters of a contended lock come and go, and must not open a stream each.
        let is_recent = |task: &Task| task.last_subscription.elapsed() < REQUEST_LIMIT;
        task.take_if(|task| self.subscribers.is_empty() && !(has_backend && is_recent(task)));
        task.is_some()
    }
}
