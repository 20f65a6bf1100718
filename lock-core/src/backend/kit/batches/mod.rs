//! Batches the requests that are ready at the same time.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use tokio::runtime::{Handle, Id};
use tokio::sync::{Semaphore, oneshot};

use super::lock;
use crate::runtime::boxed::boxed;
use crate::runtime::call_context::Caller;
use crate::runtime::yielding::let_ready_tasks_run;
use crate::types::error::BackendError;
use crate::types::key::LockKey;

/// How many times a growing batch yields to let ready tasks run. On a multi-threaded runtime, one
/// yield does not reach all of them.
const MAX_YIELDS: usize = 4;

/// Collects requests `R` of the same group `G` into batches, and gives each caller its response
/// `A`.
///
/// The store [counts](Self::begin) each request. It sends a request immediately if no other request
/// is pending, and otherwise lets it [join](Self::join) a batch. A task sends the batch after all
/// tasks that are ready have run, or when it is full. So no request waits for a timer, and no
/// request depends on another request's caller to send it.
///
/// Requests in different batches are unordered, like requests over different connections. lock-core
/// orders the requests for one key: an attempt waits for the response to the release before it, and
/// a release waits for its attempt to finish.
pub struct Batches<G, R, A> {
    max_size: usize,
    max_in_flight: usize,
    /// The number of requests without a response, in a batch or not. All runtimes share this
    /// counter, because otherwise each request would have to look up the counter of its runtime.
    pending: AtomicUsize,
    /// The number of batches opened so far.
    opened: AtomicUsize,
    open: Mutex<Vec<OfRuntime<G, R, A>>>,
}

/// The batches of a runtime that are not sent yet. Its tasks own them, so they are dropped with the
/// runtime, and so are their response channels.
type OfRuntime<G, R, A> = (Id, Weak<OpenBatches<G, R, A>>);

struct OpenBatches<G, R, A> {
    by_group: Mutex<BTreeMap<G, Batch<R, A>>>,
    in_flight: Semaphore,
}

/// Requests, and the caller of each.
struct Batch<R, A> {
    /// Distinguishes this batch from the next one of its group.
    number: usize,
    /// The first caller. It fails fast if any caller does, so that no renewal waits needlessly.
    sender: Caller,
    requests: Vec<R>,
    callers: Vec<oneshot::Sender<Result<A, BackendError>>>,
}

/// A request that has no response yet: see [`Batches::begin`].
#[derive(Debug)]
#[must_use = "the request counts until this is dropped"]
pub struct PendingRequest<'a> {
    pending: &'a AtomicUsize,
    is_alone: bool,
}

impl PendingRequest<'_> {
    /// Whether no other request was pending when this one began.
    #[must_use]
    pub const fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Whether a read of `key` should join a batch. A job reads several notes concurrently, so the
    /// read of a helper key joins one even if it is the first.
    #[must_use]
    pub fn expects_other_reads(&self, key: &LockKey) -> bool {
        !self.is_alone || key.__is_helper()
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<G, R, A> Batches<G, R, A>
where
    G: Copy + Ord + Send + Sync + 'static,
    R: Send + 'static,
    A: Send + 'static,
{
    /// Creates a collector whose batches have at most `max_size` requests.
    #[must_use]
    pub fn new(max_size: usize) -> Self {
        Self {
            max_size,
            max_in_flight: Semaphore::MAX_PERMITS,
            pending: AtomicUsize::new(0),
            opened: AtomicUsize::new(0),
            open: Mutex::default(),
        }
    }

    /// Limits the batches in flight: a batch that is not full keeps growing while `count` such
    /// batches of its runtime await a response. Use it for a store that takes much longer for two
    /// batches than for one of twice the size.
    #[must_use]
    pub fn with_max_in_flight(mut self, count: usize) -> Self {
        self.max_in_flight = count.clamp(1, Semaphore::MAX_PERMITS);
        self
    }

    /// Counts a request as pending until the returned value is dropped.
    pub fn begin(&self) -> PendingRequest<'_> {
        PendingRequest {
            pending: &self.pending,
            is_alone: self.pending.fetch_add(1, Ordering::Relaxed) == 0,
        }
    }

    /// Adds `request` to the open batch of `group`. Returns a future of its response, or `None`
    /// outside a runtime.
    ///
    /// A task calls `send` with a clone of `store`. `send` returns one response per request, in the
    /// same order. A missing response counts as an unknown outcome.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before the batch is sent, the request is removed from the batch. If
    /// the futures of all requests are dropped, so is the future of `send`, and its connection may
    /// count as unresponsive.
    pub fn join<S, F>(
        &self,
        group: G,
        request: R,
        store: &S,
        send: fn(S, G, Vec<R>) -> F,
    ) -> Option<impl Future<Output = Result<A, BackendError>> + Send + use<G, R, A, S, F>>
    where
        S: Clone + Send + 'static,
        F: Future<Output = Vec<Result<A, BackendError>>> + Send + 'static,
    {
        let runtime = Handle::try_current().ok()?;
        let open = self.open_on(runtime.id());
        let (caller, answer) = oneshot::channel();
        let (new, full) = {
            let mut by_group = lock(&open.by_group);
            let batch = by_group.entry(group).or_insert_with(|| Batch {
                number: self.opened.fetch_add(1, Ordering::Relaxed),
                sender: Caller::current(),
                requests: Vec::with_capacity(self.max_size),
                callers: Vec::with_capacity(self.max_size),
            });
            batch.sender.fails_fast |= Caller::current().fails_fast;
            batch.requests.push(request);
            batch.callers.push(caller);
            let count = batch.callers.len();
            let new = (count == 1).then_some(batch.number);
            let is_full = count >= self.max_size;
            (new, is_full.then(|| by_group.remove(&group)).flatten())
        };
        let sender = || {
            let store = store.clone();
            move |requests| send(store, group, requests)
        };
        if let Some(full) = full {
            // The store works on it while other tasks are still joining the next one.
            runtime.spawn(boxed(full.send(sender())));
        } else if let Some(number) = new {
            let send = sender();
            runtime.spawn(boxed(async move {
                let _in_flight = open.in_flight.acquire().await;
                if let Some(batch) = open.take_when_complete(group, number).await {
                    batch.send(send).await;
                }
            }));
        }
        let no_answer = |_| Err(BackendError::unknown("the batch ended without a response"));
        Some(async move { answer.await.unwrap_or_else(no_answer) })
    }

    fn open_on(&self, runtime: Id) -> Arc<OpenBatches<G, R, A>> {
        let mut all = lock(&self.open);
        let known = all.iter().find(|(id, _)| *id == runtime);
        known
            .and_then(|(_, open)| open.upgrade())
            .unwrap_or_else(|| {
                let open = Arc::new(OpenBatches {
                    by_group: Mutex::default(),
                    in_flight: Semaphore::new(self.max_in_flight),
                });
                all.retain(|(_, open)| open.strong_count() > 0);
                all.push((runtime, Arc::downgrade(&open)));
                open
            })
    }
}

impl<G: Ord, R, A> OpenBatches<G, R, A> {
    /// Returns the batch with this `number` when no more requests join it, or `None` if it fills up
    /// first.
    async fn take_when_complete(&self, group: G, number: usize) -> Option<Batch<R, A>> {
        let (mut size, mut turns) = (0, 1..MAX_YIELDS);
        loop {
            let_ready_tasks_run().await;
            let mut by_group = lock(&self.by_group);
            let batch = by_group.get(&group).filter(|it| it.number == number)?;
            if batch.callers.len() == size || turns.next().is_none() {
                return by_group.remove(&group);
            }
            size = batch.callers.len();
        }
    }
}

impl<R, A> Batch<R, A> {
    async fn send<F>(self, send: impl FnOnce(Vec<R>) -> F)
    where
        F: Future<Output = Vec<Result<A, BackendError>>> + Send,
    {
        let (mut requests, mut callers) = (self.requests, self.callers);
        // A cancelled caller may release the lock immediately, so its attempt must not follow.
        if callers.iter().any(oneshot::Sender::is_closed) {
            let members = requests.into_iter().zip(callers);
            let waiting = members.filter(|(_, caller)| !caller.is_closed());
            (requests, callers) = waiting.unzip();
        }
        if requests.is_empty() {
            return;
        }
        let mut answers = pin!(self.sender.run(boxed(send(requests))));
        let answers = poll_fn(|context| match answers.as_mut().poll(context) {
            Poll::Pending => {
                let mut all = callers.iter_mut();
                if all.all(|caller| caller.poll_closed(context).is_ready()) {
                    return Poll::Ready(Vec::new());
                }
                Poll::Pending
            }
            ready => ready,
        });
        let answers = answers.await;
        for (caller, answer) in callers.into_iter().zip(answers) {
            // This caller may have been cancelled.
            let _ = caller.send(answer);
        }
    }
}

impl<G, R, A> fmt::Debug for Batches<G, R, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batches")
            .field("pending", &self.pending)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
