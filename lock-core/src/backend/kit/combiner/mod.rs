//! Request combining: one request at a time for each key, which carries all steps that are ready.

mod turns;

use std::collections::HashMap;
use std::fmt;
use std::future::poll_fn;
use std::hash::Hash;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;

use self::turns::Turns;
use super::lock;
use crate::runtime::call_context::CallContext;
use crate::runtime::yielding::let_ready_tasks_run;
use crate::types::error::BackendError;
use crate::types::key::LockKey;

/// Keeps the tasks of one process from racing for one row or record.
///
/// A *step* `S` is one caller's operation, such as an attempt or a release. It waits while its key
/// has a request in flight, for at most one second. Callers take turns: the next one sends all
/// waiting steps with the same key, group `G` and runtime in one request, and gives each step its
/// response `A`. The request ends at that caller's timeout, so steps share it only if their
/// timeouts differ by less than a factor of two.
///
/// Taking turns does not guarantee mutual exclusion: the store must still make each request atomic.
pub struct Combiner<G, S, A> {
    turns: Arc<Turns>,
    ready: Mutex<Lanes<G, S, A>>,
}

type Lanes<G, S, A> = HashMap<Lane<G>, Vec<Ready<S, A>>>;

/// Identifies the steps that can share a request. Steps of different runtimes never do, because the
/// sending runtime may be blocked. The last field is the binary logarithm of the callers' timeouts.
type Lane<G> = (LockKey, G, Option<Id>, Option<u32>);

struct Ready<S, A> {
    ticket: Arc<()>,
    step: S,
    caller: oneshot::Sender<Result<A, BackendError>>,
}

impl<G: Clone + Eq + Hash, S, A> Combiner<G, S, A> {
    /// Creates a combiner for another kind of step. For each key, its requests take turns with the
    /// requests of `other`.
    #[must_use]
    pub fn beside<H, T, B>(other: &Combiner<H, T, B>) -> Self {
        Self {
            turns: Arc::clone(&other.turns),
            ready: Mutex::default(),
        }
    }

    /// Whether `key` has a request in flight.
    #[must_use]
    pub fn is_busy(&self, key: &LockKey) -> bool {
        self.turns.is_taken(key)
    }

    /// Sends `step`, with this caller's `send` or with that of another caller. `send` returns one
    /// response per step, in the same order. `patience` limits how long the step waits for its
    /// turn.
    ///
    /// # Errors
    ///
    /// The error of the request. An unknown outcome if the caller that sent it was dropped.
    ///
    /// # Cancel safety
    ///
    /// A step that is still waiting is never sent. Any other step may or may not be applied.
    pub async fn run<F: Future<Output = Result<Vec<A>, BackendError>>>(
        &self,
        (key, group): (&LockKey, G),
        step: S,
        patience: Duration,
        send: impl FnOnce(Vec<S>) -> F,
    ) -> Result<A, BackendError> {
        let (caller, mut answer) = oneshot::channel();
        let runtime = Handle::try_current().ok().map(|runtime| runtime.id());
        let timeout = CallContext::current().timeout;
        let timeout = timeout.and_then(|timeout| timeout.as_millis().checked_ilog2());
        let waiting = self.add((key.clone(), group, runtime, timeout), step, caller);
        let mut turn = pin!(self.turns.take(key, patience));
        let first = poll_fn(|context| match Pin::new(&mut answer).poll(context) {
            Poll::Ready(answer) => Poll::Ready(Err(answer)),
            Poll::Pending => turn.as_mut().poll(context).map(Ok),
        });
        let answer = match first.await {
            Err(answer) => answer,
            Ok(turn) => {
                // Otherwise a burst needs two requests, which may not fit into one timeout.
                let_ready_tasks_run().await;
                if let Some(ready) = waiting.take_lane() {
                    send_all(ready, send).await;
                }
                drop(turn);
                answer.await
            }
        };
        let cancelled = "another task that shared the request has timed out, or was dropped";
        answer.unwrap_or_else(|_| Err(BackendError::unknown(cancelled)))
    }

    fn add(
        &self,
        lane: Lane<G>,
        step: S,
        caller: oneshot::Sender<Result<A, BackendError>>,
    ) -> Waiting<'_, G, S, A> {
        let ticket = Arc::new(());
        lock(&self.ready)
            .entry(lane.clone())
            .or_default()
            .push(Ready {
                ticket: Arc::clone(&ticket),
                step,
                caller,
            });
        Waiting {
            combiner: self,
            lane,
            ticket,
        }
    }
}

async fn send_all<S, A, F: Future<Output = Result<Vec<A>, BackendError>>>(
    ready: Vec<Ready<S, A>>,
    send: impl FnOnce(Vec<S>) -> F,
) {
    let (steps, callers): (_, Vec<_>) = ready.into_iter().map(|it| (it.step, it.caller)).unzip();
    let answers: Vec<_> = match send(steps).await {
        Ok(answers) => answers.into_iter().map(Ok).collect(),
        Err(error) => callers.iter().map(|_| Err(error.clone())).collect(),
    };
    for (caller, answer) in callers.into_iter().zip(answers) {
        // This caller may have been cancelled.
        let _ = caller.send(answer);
    }
}

/// A step that may still be in its lane. Dropping this removes it.
struct Waiting<'a, G: Eq + Hash, S, A> {
    combiner: &'a Combiner<G, S, A>,
    lane: Lane<G>,
    ticket: Arc<()>,
}

impl<G: Eq + Hash, S, A> Waiting<'_, G, S, A> {
    fn position(&self, steps: &[Ready<S, A>]) -> Option<usize> {
        steps
            .iter()
            .position(|it| Arc::ptr_eq(&it.ticket, &self.ticket))
    }

    /// All steps of the lane. `None` if another caller has taken this one.
    fn take_lane(&self) -> Option<Vec<Ready<S, A>>> {
        let mut ready = lock(&self.combiner.ready);
        self.position(ready.get(&self.lane)?)?;
        ready.remove(&self.lane)
    }
}

impl<G: Eq + Hash, S, A> Drop for Waiting<'_, G, S, A> {
    fn drop(&mut self) {
        let mut ready = lock(&self.combiner.ready);
        let Some(steps) = ready.get_mut(&self.lane) else {
            return;
        };
        let step = self.position(steps).map(|index| steps.remove(index));
        if steps.is_empty() {
            ready.remove(&self.lane);
        }
        // Dropping the step runs a waker.
        drop(ready);
        drop(step);
    }
}

impl<G, S, A> Default for Combiner<G, S, A> {
    fn default() -> Self {
        Self {
            turns: Arc::default(),
            ready: Mutex::default(),
        }
    }
}

impl<G, S, A> fmt::Debug for Combiner<G, S, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Combiner").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
