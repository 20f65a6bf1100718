//! Tasks that keep running after the caller has received its response.

use std::pin::pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::runtime::boxed::boxed;
use crate::runtime::call_context::Caller;
use crate::runtime::timer;

/// A background task is dropped after this time.
pub(super) const TASK_LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of tasks in one set. Further tasks are dropped.
const MAX_TASKS: usize = 4096;

/// A bounded set of tasks. Each task holds a receiver of the channel, so the number of receivers is
/// the number of tasks.
#[derive(Default)]
pub(super) struct Background(watch::Sender<()>);

impl Background {
    /// Runs `task` for at most [`TASK_LIMIT`].
    pub(super) fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.run_or_else(boxed(task), || {});
    }

    /// Like [`run`](Self::run), and calls `on_timeout` if the task does not end in time.
    pub(super) fn run_or_else(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
        on_timeout: impl FnOnce() + Send + 'static,
    ) {
        // Outside a runtime no task can be spawned, so the work is dropped.
        if self.len() < MAX_TASKS
            && let Ok(runtime) = Handle::try_current()
        {
            let counted = self.0.subscribe();
            // No caller waits for the reply any more, and only a release that fails is retried.
            let caller = Caller {
                fails_fast: true,
                ..Caller::current()
            };
            runtime.spawn(boxed(async move {
                // Declared first and so dropped last, because dropping `task` can start a release.
                let _counted = counted;
                let task = pin!(task);
                if timer::timeout(TASK_LIMIT, caller.run(task)).await.is_none() {
                    on_timeout();
                }
            }));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.receiver_count()
    }

    /// Waits until no task is running.
    pub(super) async fn idle(&self) {
        self.0.closed().await;
    }
}
