//! Lets the callers of each key take turns in FIFO order. A stuck request loses its turn.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::backend::kit::lock;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::key::LockKey;

/// A request that takes this long may be lost, or its runtime may be blocked.
const STUCK_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Turns(Mutex<HashMap<LockKey, Queue>>);

struct Queue {
    turn: Arc<Semaphore>,
    /// When the current turn began.
    since: Moment,
    callers: usize,
}

pub(super) struct TurnGuard<'a> {
    turns: &'a Turns,
    key: &'a LockKey,
    permit: Option<OwnedSemaphorePermit>,
}

impl Turns {
    pub(super) fn is_taken(&self, key: &LockKey) -> bool {
        lock(&self.0).contains_key(key)
    }

    /// Waits for the turn. After the timeout `patience`, the caller proceeds without it.
    pub(super) async fn take<'a>(&'a self, key: &'a LockKey, patience: Duration) -> TurnGuard<'a> {
        let next = pin!(self.enter(key).acquire_owned());
        let mut turn = TurnGuard {
            turns: self,
            key,
            permit: None,
        };
        let permit = timer::timeout(patience.min(STUCK_AFTER), next).await;
        turn.permit = permit.and_then(Result::ok);
        let now = Moment::now();
        if turn.permit.is_some()
            && let Some(queue) = lock(&self.0).get_mut(key)
        {
            queue.since = now;
        }
        turn
    }

    fn enter(&self, key: &LockKey) -> Arc<Semaphore> {
        let (now, mut queues) = (Moment::now(), lock(&self.0));
        let free = |callers| Queue {
            turn: Arc::new(Semaphore::new(1)),
            since: now,
            callers,
        };
        let queue = queues.entry(key.clone()).or_insert_with(|| free(0));
        if queue.since.until(&now) >= STUCK_AFTER {
            *queue = free(queue.callers);
        }
        queue.callers = queue.callers.saturating_add(1);
        Arc::clone(&queue.turn)
    }
}

impl Drop for TurnGuard<'_> {
    fn drop(&mut self) {
        let mut queues = lock(&self.turns.0);
        match queues.get_mut(self.key) {
            Some(Queue {
                callers: callers @ 2..,
                ..
            }) => *callers = callers.saturating_sub(1),
            _ => drop(queues.remove(self.key)),
        }
    }
}
