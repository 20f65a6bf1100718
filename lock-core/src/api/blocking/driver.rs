//! The background thread of the blocking locks. It runs their calls, their renewals, and the tasks
//! of the store's client. The caller's own code runs on the caller's thread.

use std::future::Future;
use std::panic::resume_unwind;
use std::sync::mpsc;
use std::thread::JoinHandle;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::runtime::threads::{self, caught};
use crate::types::error::{BackendError, LockError};

pub(super) struct Driver {
    runtime: Handle,
    /// Dropping this sender stops the thread.
    alive: Option<oneshot::Sender<!>>,
    thread: Option<JoinHandle<()>>,
}

impl Driver {
    pub(super) fn start() -> Result<Self, BackendError> {
        let (alive, ended) = oneshot::channel();
        let (runtime, thread) = threads::start(ended).map_err(|error| {
            BackendError::permanent("cannot start the library's background thread")
                .with_source(error)
        })?;
        Ok(Self {
            runtime,
            alive: Some(alive),
            thread: Some(thread),
        })
    }

    /// Runs `call` on the background thread and waits for it. If `call` panics, this panics too.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if called on the background thread, which would wait for itself.
    pub(super) fn wait<T, F>(&self, call: F) -> Result<T, LockError>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        if self.is_here() {
            return Err(LockError::invalid(
                "blocking call",
                "it was made on the background thread that executes it, perhaps in an observer; \
                 make it on another thread",
            ));
        }
        let (done, outcome) = mpsc::sync_channel(1);
        self.runtime.spawn(async move {
            let _ = done.send(caught(call).await);
        });
        match outcome.recv() {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(panic)) => resume_unwind(panic),
            Err(_) => Err(LockError::invalid(
                "blocking call",
                "the background thread that executes it has ended",
            )),
        }
    }

    fn is_here(&self) -> bool {
        Handle::try_current().is_ok_and(|here| here.id() == self.runtime.id())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        drop(self.alive.take());
        if let Some(thread) = self.thread.take()
            && !self.is_here()
        {
            let _ = thread.join();
        }
    }
}
