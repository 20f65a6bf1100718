//! Runs many futures in one task, at a cost that grows with their wake-ups and not their number.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};

use crate::runtime::mutex::lock;

/// The most requests that a set has in flight. A store must answer all of them within one
/// operation timeout.
pub(super) const BATCH_SIZE: usize = 100;

/// Futures of which only those are polled that were woken.
pub(super) struct FutureSet<F> {
    /// `None` after a future has returned its output.
    futures: Vec<Option<(F, Waker)>>,
    woken: Arc<Woken>,
}

#[derive(Default)]
struct Woken(Mutex<WokenState>);

#[derive(Default)]
struct WokenState {
    indexes: Vec<usize>,
    /// The task that polls the set, until it is woken.
    task: Option<Waker>,
}

/// Wakes one future of a set.
struct FutureWaker {
    index: usize,
    woken: Arc<Woken>,
}

impl<F: Future + Unpin> FutureSet<F> {
    pub(super) fn new() -> Self {
        Self {
            futures: Vec::new(),
            woken: Arc::default(),
        }
    }

    /// Adds a future, which the next call of [`poll_woken`](Self::poll_woken) polls.
    pub(super) fn push(&mut self, future: F) {
        let (index, woken) = (self.futures.len(), Arc::clone(&self.woken));
        woken.lock().indexes.push(index);
        let waker = Waker::from(Arc::new(FutureWaker { index, woken }));
        self.futures.push(Some((future, waker)));
    }

    /// Polls the futures that are new or were woken, and passes the index and the result of each to
    /// `polled`. The next wake-up of any future wakes the task of `context`.
    pub(super) fn poll_woken(
        &mut self,
        context: &Context<'_>,
        mut polled: impl FnMut(usize, Poll<F::Output>),
    ) {
        let waiting = WokenState {
            indexes: Vec::new(),
            task: Some(context.waker().clone()),
        };
        let woken = std::mem::replace(&mut *self.woken.lock(), waiting);
        for index in woken.indexes {
            if let Some(slot) = self.futures.get_mut(index)
                && let Some((future, waker)) = slot
            {
                let result = Pin::new(future).poll(&mut Context::from_waker(waker));
                if result.is_ready() {
                    *slot = None;
                }
                polled(index, result);
            }
        }
    }
}

impl Woken {
    fn lock(&self) -> MutexGuard<'_, WokenState> {
        lock(&self.0)
    }
}

impl Wake for FutureWaker {
    fn wake(self: Arc<Self>) {
        let task = {
            let mut woken = self.woken.lock();
            woken.indexes.push(self.index);
            woken.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}

/// Runs all futures at the same time, and returns their outputs in the same order.
pub(super) async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut outputs: Vec<_> = futures.iter().map(|_| None).collect();
    let (mut set, mut pending) = (FutureSet::new(), futures.len());
    for future in futures {
        set.push(Box::pin(future));
    }
    poll_fn(|context| {
        set.poll_woken(context, |index, result| {
            if let (Poll::Ready(ready), Some(output)) = (result, outputs.get_mut(index)) {
                *output = Some(ready);
                pending = pending.saturating_sub(1);
            }
        });
        if pending == 0 {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    outputs.into_iter().flatten().collect()
}

/// Runs the futures in batches, and returns their outputs in the same order. After a batch with an
/// error it drops the other futures, so that a silent store costs one timeout.
pub(super) async fn join_in_batches<T, E, F>(futures: Vec<F>) -> Vec<Result<T, E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut outputs = Vec::with_capacity(futures.len());
    let mut futures = futures.into_iter();
    let mut has_failed = false;
    while futures.len() > 0 && !has_failed {
        let batch = join_all(futures.by_ref().take(BATCH_SIZE).collect()).await;
        has_failed = batch.iter().any(Result::is_err);
        outputs.extend(batch);
    }
    outputs
}
