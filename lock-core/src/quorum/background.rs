//! Work for slow members that goes on after the caller has its answer.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::timer;

/// How long a task may take.
const LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of tasks. Beyond that, entries of slow members end with their ttl.
const MAX_TASKS: usize = 1000;

/// Starts tasks, each of which has a permit. Clones share the permits.
#[derive(Clone)]
pub(super) struct Background(Arc<Semaphore>);

impl Background {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_TASKS)))
    }

    /// Runs `task`, for at most [`LIMIT`].
    pub(super) fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        let permit = Arc::clone(&self.0).try_acquire_owned();
        // Outside a runtime, nothing can wait for slow members.
        let (Ok(permit), Ok(runtime)) = (permit, Handle::try_current()) else {
            return;
        };
        runtime.spawn(async move {
            timer::timeout(LIMIT, pin!(task)).await;
            drop(permit);
        });
    }
}
