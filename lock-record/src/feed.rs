//! Wake-ups from one stream that names the keys of all writes.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use lock_core::backend::SharedRuntime;
use lock_core::backend::kit::{Backoff, Subscribers, lock};
use lock_core::{BackendError, LockKey, Moment, Place, Wakeup, Wakeups};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::kit::REQUEST_LIMIT;

/// A store's stream of changes, for [`FeedWakeups`].
pub trait ChangeFeed: Debug + Send + Sync + 'static {
    /// An open stream. Dropping it closes the stream.
    type Stream: Send;

    /// Opens a stream that reports every later write. This needs a time limit of its own.
    fn open(&self) -> impl Future<Output = Result<Self::Stream, BackendError>> + Send;

    /// Returns the key of the next write, or `None` after a few seconds without one. Fails if the
    /// stream has ended or is silent.
    fn next(
        &self,
        stream: &mut Self::Stream,
    ) -> impl Future<Output = Result<Option<String>, BackendError>> + Send;
}

/// The [`Wakeups`] of a store with a [`ChangeFeed`]. One task keeps a stream open while there are
/// subscribers, and for [`REQUEST_LIMIT`] after the last subscription began.
///
/// When the stream fails, the task opens the next one after a [`Backoff`]. It wakes all subscribers
/// after each failure and when the next stream is open, because they may have missed a write.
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
    last_subscription: Moment,
}

/// Whether a stream is open, or why not. `None` until the attempt to open it has ended.
type Status = Option<Result<(), BackendError>>;

impl<F: ChangeFeed> FeedWakeups<F> {
    /// The task runs on `runtime`. It sends nothing before the first subscription.
    pub fn new(feed: F, runtime: SharedRuntime) -> Self {
        Self(Arc::new(Shared {
            feed,
            runtime,
            subscribers: Subscribers::default(),
            task: Mutex::new(None),
        }))
    }

    /// Joins the task, or starts it.
    fn status(&self) -> watch::Receiver<Status> {
        let mut task = lock(&self.0.task);
        let running = task.take().map(|task| task.status);
        // The sender of a task that has panicked is gone.
        let running = running.filter(|status| status.has_changed().is_ok());
        let status = running.unwrap_or_else(|| {
            let (sender, status) = watch::channel(None);
            let runtime = self.0.runtime.handle();
            runtime.spawn(Arc::clone(&self.0).run(sender));
            status
        });
        *task = Some(Task {
            status: status.clone(),
            last_subscription: Moment::now(),
        });
        status
    }
}

#[async_trait]
impl<F: ChangeFeed> Wakeups for FeedWakeups<F> {
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        // First, so that the task cannot end in between.
        let subscription = self.0.subscribers.subscribe([key.as_str()], ());
        let mut status = self.status();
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
    async fn run(self: Arc<Self>, status: watch::Sender<Status>) {
        let (mut backoff, mut has_gap) = (Backoff::default(), false);
        while self.is_needed() {
            let opened = self.feed.open().await;
            status.send_replace(Some(opened.as_ref().map(|_| ()).map_err(Clone::clone)));
            if let Ok(mut stream) = opened {
                if has_gap {
                    self.subscribers.wake_all();
                }
                let since = Moment::now();
                while let Ok(key) = self.feed.next(&mut stream).await {
                    key.inspect(|key| self.subscribers.wake(key));
                    if !self.is_needed() {
                        return;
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

    /// Whether the task goes on. If not, the next subscription starts another one.
    fn is_needed(self: &Arc<Self>) -> bool {
        let mut task = lock(&self.task);
        let has_backend = Arc::strong_count(self) > 1;
        // The waiters of a contended lock come and go, and must not open a stream each.
        let is_recent = |task: &Task| task.last_subscription.elapsed() < REQUEST_LIMIT;
        task.take_if(|task| self.subscribers.is_empty() && !(has_backend && is_recent(task)));
        task.is_some()
    }
}
