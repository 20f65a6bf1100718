//! Background jobs that outlive their runtime: releasing a lock, and keeping it for a period.
//!
//! A runtime drops its tasks when it shuts down. If the store works on any runtime, such a job
//! restarts on the library's background thread. The process may be about to exit, so the runtime's
//! shutdown waits for the store's response, for at most [`END_LIMIT`].

use std::cell::RefCell;
use std::panic::resume_unwind;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::runtime::boxed::boxed;
use crate::runtime::mutex::{lock, unpoisoned};
use crate::runtime::threads::{RENEWALS, caught};

/// How long the end of a runtime waits for its jobs. They may have to connect first, which takes
/// up to ten round trips.
pub(crate) const END_LIMIT: Duration = Duration::from_secs(5);

thread_local! {
    /// Delays the exit of a thread of a runtime, which the end of that runtime waits for.
    static AT_EXIT: RefCell<Option<WaitOnDrop>> = const { RefCell::new(None) };
}

/// Work that can start again on another runtime, wherever its future was dropped.
pub(crate) trait Job: Send + 'static {
    type Output: Send;

    /// Does the work. Drops `delay` when the process may exit.
    fn run(&mut self, delay: Option<EndDelay>) -> impl Future<Output = Self::Output> + Send;
}

/// Runs jobs on one runtime.
pub(crate) struct Spawner {
    runtime: Handle,
    /// The process in which jobs may move to the thread of the library. A forked child that drops
    /// its copy of the runtime must not release the locks of its parent.
    moves_in: Option<u32>,
    delays: Mutex<Delays>,
    delay_ended: Condvar,
}

#[derive(Default)]
struct Delays {
    count: usize,
    /// A thread waits for these delays, or has given up on them.
    is_awaited: bool,
}

/// Delays the end of a runtime until it is dropped.
pub(crate) struct EndDelay(Arc<Spawner>);

/// Blocks the thread that drops it until no delay is left, at most for [`END_LIMIT`].
struct WaitOnDrop(Arc<Spawner>);

/// Moves its job to the thread of the library if it is dropped before the job is done.
struct Unfinished<J: Job> {
    job: Option<J>,
    spawner: Arc<Spawner>,
}

impl Spawner {
    /// Without `may_use_library_thread`, jobs end with `runtime`.
    pub(crate) fn new(runtime: Handle, may_use_library_thread: bool) -> Arc<Self> {
        Arc::new(Self {
            runtime,
            moves_in: may_use_library_thread.then(std::process::id),
            delays: Mutex::default(),
            delay_ended: Condvar::new(),
        })
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Whether the caller runs on this runtime.
    pub(crate) fn is_here(&self) -> bool {
        Handle::try_current().is_ok_and(|here| here.id() == self.runtime.id())
    }

    pub(crate) fn spawn(self: &Arc<Self>, job: impl Job) {
        self.runtime.spawn(boxed(self.task(job)));
    }

    /// Like [`spawn`](Self::spawn), with one allocation less. Each type of job then needs its own
    /// copy of tokio's task harness. This is never inlined, so that other crates reuse that copy.
    #[inline(never)]
    pub(crate) fn spawn_unboxed(self: &Arc<Self>, job: impl Job) {
        self.runtime.spawn(self.task(job));
    }

    /// A future that runs `job`. Only the end of the runtime may drop it before it is done.
    pub(crate) fn task<J: Job>(
        self: &Arc<Self>,
        job: J,
    ) -> impl Future<Output = J::Output> + Send + use<J> {
        let unfinished = Unfinished {
            job: Some(job),
            spawner: Arc::clone(self),
        };
        unfinished.run()
    }

    fn move_to_library_thread(self: &Arc<Self>, mut job: impl Job) {
        if self.moves_in != Some(std::process::id()) {
            return;
        }
        let Some(thread) = RENEWALS.get() else {
            return;
        };
        let (delay, user) = (EndDelay::new(self), thread.clone());
        thread.runtime.spawn(boxed(async move {
            job.run(Some(delay)).await;
            drop(user);
        }));
        // Elsewhere the runtime has ended before, and nothing can wait.
        if self.is_here() && !std::mem::replace(&mut self.delays().is_awaited, true) {
            self.delay_end();
        }
    }

    /// Lets a thread wait that the end of the runtime waits for. The caller does not wait, because
    /// the runtime drops its tasks one by one, and all their jobs must run at the same time.
    fn delay_end(self: &Arc<Self>) {
        let wait = WaitOnDrop(Arc::clone(self));
        if self.runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            // The pool of blocking threads ends after the tasks. It runs or drops this closure.
            self.runtime.spawn_blocking(move || drop(wait));
        } else {
            let _ = AT_EXIT.try_with(|at_exit| at_exit.replace(Some(wait)));
        }
    }

    fn delays(&self) -> MutexGuard<'_, Delays> {
        lock(&self.delays)
    }
}

impl EndDelay {
    fn new(spawner: &Arc<Spawner>) -> Self {
        let mut delays = spawner.delays();
        delays.count = delays.count.saturating_add(1);
        Self(Arc::clone(spawner))
    }
}

impl<J: Job> Unfinished<J> {
    async fn run(mut self) -> J::Output {
        let Some(job) = &mut self.job else {
            unreachable!("only this call and the drop take the job");
        };
        let output = caught(job.run(None)).await;
        // Also after a panic, which is not the end of the runtime.
        self.job = None;
        output.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl<J: Job> Drop for Unfinished<J> {
    fn drop(&mut self) {
        if let Some(job) = self.job.take() {
            self.spawner.move_to_library_thread(job);
        }
    }
}

impl Drop for EndDelay {
    fn drop(&mut self) {
        let mut delays = self.0.delays();
        delays.count = delays.count.saturating_sub(1);
        if delays.count == 0 {
            self.0.delay_ended.notify_all();
        }
    }
}

impl Drop for WaitOnDrop {
    fn drop(&mut self) {
        let (ended, delays) = (&self.0.delay_ended, self.0.delays());
        let waited = ended.wait_timeout_while(delays, END_LIMIT, |delays| delays.count > 0);
        let (mut delays, _) = unpoisoned(waited);
        delays.is_awaited = delays.count > 0;
    }
}
