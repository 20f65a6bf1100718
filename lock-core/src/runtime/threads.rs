//! Threads of the library, each with a tokio runtime. Except for observers, no code of the
//! application runs there, so nothing blocks them.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::runtime::mutex::lock;
use crate::runtime::timer;

/// The thread on which locks are renewed while the application's own threads may be blocked. It
/// also releases the locks of runtimes that have ended.
pub(crate) static RENEWALS: SharedThread = SharedThread::new(Duration::from_secs(10));

/// The thread that has the connections of stores. Not that of the renewals, which an observer can
/// block.
static CONNECTIONS: SharedThread = SharedThread::new(Duration::from_secs(10));

thread_local! {
    static IS_BACKGROUND: Cell<bool> = const { Cell::new(false) };
}

/// Starts a thread with a runtime that runs until `end` resolves.
pub(crate) fn start(end: impl Future + Send + 'static) -> io::Result<(Handle, JoinHandle<()>)> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let runtime = BackgroundRuntime(Some(runtime));
    let thread = thread::Builder::new()
        .name("fencelock".to_owned())
        .spawn(move || {
            IS_BACKGROUND.set(true);
            if let Some(runtime) = &runtime.0 {
                runtime.block_on(end);
            }
            drop(runtime);
        })?;
    Ok((handle, thread))
}

/// Its drop does not wait for work that tasks started on other threads, such as DNS lookups. So it
/// also works in async code, where the thread may fail to start.
struct BackgroundRuntime(Option<Runtime>);

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Whether the caller runs on such a thread.
pub(crate) fn is_here() -> bool {
    IS_BACKGROUND.get()
}

/// The output of `future`, or its panic.
pub(crate) async fn caught<F: Future>(future: F) -> thread::Result<F::Output> {
    let mut future = pin!(future);
    poll_fn(
        |context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
            Ok(polled) => polled.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        },
    )
    .await
}

/// A thread that runs while it has users, and for one or two idle intervals longer.
pub(crate) struct SharedThread {
    idle_interval: Duration,
    running: Mutex<Option<RunningThread>>,
}

struct RunningThread {
    runtime: Handle,
    /// A forked child does not have the threads of its parent.
    process: u32,
    /// Each user has a clone.
    users: Arc<()>,
    /// It got a user since the last look.
    was_used: bool,
}

/// Keeps a [`SharedThread`] running.
#[derive(Debug, Clone)]
pub(crate) struct ThreadUser {
    /// The runtime of the thread.
    pub(crate) runtime: Handle,
    _user: Arc<()>,
}

/// A tokio runtime on a thread of the library, for the connections of a store.
///
/// No code of the application runs there. So these connections work while the application blocks
/// its own runtimes, and after those have ended. A backend that has all of its connections there
/// declares [`Capabilities::any_runtime`](crate::backend::Capabilities::any_runtime).
///
/// The thread runs as long as a `SharedRuntime` exists, and a little longer. All stores share it,
/// so do not block it.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::backend::SharedRuntime;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let runtime = SharedRuntime::get().ok_or("the system has no thread left")?;
/// assert_eq!(runtime.handle().spawn(async { 7 }).await?, 7);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct SharedRuntime(ThreadUser);

impl SharedRuntime {
    /// Starts the thread if it does not run. Returns `None` if the system has no thread left.
    #[must_use]
    pub fn get() -> Option<Self> {
        CONNECTIONS.get().map(Self)
    }

    /// The runtime, with timers and I/O.
    #[must_use]
    pub const fn handle(&self) -> &Handle {
        &self.0.runtime
    }
}

impl SharedThread {
    const fn new(idle_interval: Duration) -> Self {
        Self {
            idle_interval,
            running: Mutex::new(None),
        }
    }

    /// Starts the thread if it does not run. Returns `None` if the system has no thread left.
    pub(crate) fn get(&'static self) -> Option<ThreadUser> {
        let process = std::process::id();
        let mut slot = self.running();
        let running = match slot.take().filter(|running| running.process == process) {
            Some(running) => running,
            None => RunningThread {
                runtime: start(self.unused()).ok()?.0,
                process,
                users: Arc::default(),
                was_used: true,
            },
        };
        let running = slot.insert(running);
        running.was_used = true;
        Some(ThreadUser {
            runtime: running.runtime.clone(),
            _user: Arc::clone(&running.users),
        })
    }

    fn running(&self) -> MutexGuard<'_, Option<RunningThread>> {
        lock(&self.running)
    }

    /// Waits until the thread has had no user for an idle interval. After that, `get` starts
    /// another one.
    async fn unused(&'static self) {
        loop {
            timer::sleep(self.idle_interval).await;
            let ended = self.running().take_if(|running| {
                let was_used = std::mem::take(&mut running.was_used);
                !was_used && Arc::strong_count(&running.users) == 1
            });
            if ended.is_some() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread::ThreadId;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn thread_of(user: &ThreadUser) -> ThreadId {
        let (send, receive) = std::sync::mpsc::channel();
        user.runtime
            .spawn(async move { send.send((thread::current().id(), is_here())) });
        let (thread, is_background) = receive.recv().unwrap();
        assert!(is_background && !is_here());
        thread
    }

    #[test]
    fn a_shared_thread_ends_when_idle_and_returns_with_the_next_user() {
        static THREAD: SharedThread = SharedThread::new(Duration::from_millis(20));
        let user = THREAD.get().unwrap();
        let first = thread_of(&user);
        thread::sleep(100 * MS);
        assert_eq!(thread_of(&user), first, "it runs while it has a user");
        assert_eq!(thread_of(&THREAD.get().unwrap()), first);
        drop(user);
        while THREAD.running().is_some() {
            thread::sleep(MS);
        }
        assert_ne!(thread_of(&THREAD.get().unwrap()), first);
    }
}
