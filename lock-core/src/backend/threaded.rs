//! Stores with a client that blocks, such as files and embedded databases.

use std::fmt::Debug;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use async_trait::async_trait;
use tokio::sync::oneshot;

use crate::backend::{
    AcquireRequest, Attempt, Capabilities, LockBackend, Ownership, RenewRequest, Wakeups,
};
use crate::runtime::mutex::lock;
use crate::types::error::BackendError;
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// A store with a client that blocks its thread. [`Threaded`] turns it into a [`LockBackend`].
///
/// Each method has the same contract as the method with the same name in [`LockBackend`]. It must
/// return within a bounded time.
pub trait BlockingBackend: Debug + Send + Sync + 'static {
    /// See [`LockBackend::try_acquire`].
    ///
    /// # Errors
    ///
    /// If the store does not respond.
    fn try_acquire(&self, request: AcquireRequest<'_>) -> Result<Attempt, BackendError>;

    /// See [`LockBackend::renew`].
    fn renew(&self, renewals: &[RenewRequest<'_>]) -> Vec<Result<Ownership, BackendError>>;

    /// See [`LockBackend::release`].
    ///
    /// # Errors
    ///
    /// If the store does not respond.
    fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError>;

    /// See [`LockBackend::inspect`].
    ///
    /// # Errors
    ///
    /// If the store does not respond.
    fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError>;

    /// See [`LockBackend::capabilities`]. Without wake-ups, waiters poll.
    fn capabilities(&self) -> Capabilities;
}

/// Runs the calls of a [`BlockingBackend`] on threads of its own. Clones share them.
///
/// With `spawn_blocking`, a call that blocks would delay other work of the application, and the
/// shutdown of its runtime. Here it delays only other calls. A call that is dropped before it has
/// started is never made. The store is dropped on one of the threads too.
///
/// The calls work on any runtime, so the store can declare [`Capabilities::any_runtime`].
#[derive(Debug)]
pub struct Threaded<B> {
    /// Dropped before `calls`, so one of the threads drops the last reference.
    backend: Arc<B>,
    calls: Sender<Call<B>>,
}

type Call<B> = Box<dyn FnOnce(&B) + Send>;

impl<B: BlockingBackend> Threaded<B> {
    /// Starts `threads` threads, and at least one. They exit when the last clone is dropped.
    ///
    /// # Errors
    ///
    /// If the system cannot start a thread.
    pub fn new(backend: B, threads: usize) -> io::Result<Self> {
        let (calls, receiver) = channel();
        let (backend, receiver) = (Arc::new(backend), Arc::new(Mutex::new(receiver)));
        for _ in 0..threads.max(1) {
            let (backend, receiver) = (Arc::clone(&backend), Arc::clone(&receiver));
            let thread = thread::Builder::new().name("fencelock-store".to_owned());
            thread.spawn(move || make_calls(&*backend, &receiver))?;
        }
        Ok(Self { backend, calls })
    }

    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&B) -> T + Send + 'static,
    ) -> Result<T, BackendError> {
        let (answer, answered) = oneshot::channel();
        let call = move |backend: &B| {
            if !answer.is_closed() {
                let _ = answer.send(call(backend));
            }
        };
        // The threads live as long as this value.
        let _ = self.calls.send(Box::new(call));
        let answered = answered.await;
        answered.map_err(|_| BackendError::unknown("the store's client panicked"))
    }
}

fn make_calls<B>(backend: &B, calls: &Mutex<Receiver<Call<B>>>) {
    loop {
        // The mutex is unlocked before the call is made.
        let call = lock(calls).recv();
        let Ok(call) = call else {
            return;
        };
        // A panic ends the call, and not the thread.
        let _ = catch_unwind(AssertUnwindSafe(|| call(backend)));
    }
}

impl<B> Clone for Threaded<B> {
    fn clone(&self) -> Self {
        Self {
            backend: Arc::clone(&self.backend),
            calls: self.calls.clone(),
        }
    }
}

#[async_trait]
impl<B: BlockingBackend> LockBackend for Threaded<B> {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let (key, owner) = (request.key.clone(), request.owner.clone());
        let (place, from) = (request.place.cloned(), request.from.cloned());
        let (ttl, tokens, at_most, waits) =
            (request.ttl, request.tokens, request.at_most, request.waits);
        let (max_silence, park_for, patience) =
            (request.max_silence, request.park_for, request.patience);
        let wait_kind = request.wait_kind;
        let is_repair = request.is_repair;
        self.call(move |backend| {
            backend.try_acquire(AcquireRequest {
                key: &key,
                owner: &owner,
                ttl,
                tokens,
                place: place.as_ref(),
                from: from.as_ref(),
                at_most,
                waits,
                wait_kind,
                max_silence,
                park_for,
                patience,
                is_repair,
            })
        })
        .await?
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let owned = renewals.iter().map(|one| {
            let (key, owner) = (one.key.clone(), one.owner.clone());
            (key, owner, one.ttl, one.how, one.patience, one.is_final)
        });
        let owned: Vec<_> = owned.collect();
        let renew = move |backend: &B| {
            let all = owned
                .iter()
                .map(|(key, owner, ttl, how, patience, is_final)| {
                    let mut request = RenewRequest::new(key, owner, *ttl, *how);
                    request.is_final = *is_final;
                    request.with_patience(*patience)
                });
            backend.renew(&all.collect::<Vec<_>>())
        };
        match self.call(renew).await {
            Ok(answers) => answers,
            Err(error) => renewals.iter().map(|_| Err(error.clone())).collect(),
        }
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        let (key, owner) = (key.clone(), owner.clone());
        self.call(move |backend| backend.release(&key, &owner))
            .await?
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let key = key.clone();
        self.call(move |backend| backend.inspect(&key)).await?
    }

    fn capabilities(&self) -> Capabilities {
        self.backend.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread::ThreadId;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[derive(Debug)]
    struct Slow {
        /// Inspections block while this has a sender, and then panic.
        gate: Mutex<Receiver<()>>,
        /// Gets the thread that drops this.
        dropped: Sender<ThreadId>,
    }

    impl Drop for Slow {
        fn drop(&mut self) {
            let _ = self.dropped.send(thread::current().id());
        }
    }

    impl BlockingBackend for Slow {
        fn try_acquire(&self, _: AcquireRequest<'_>) -> Result<Attempt, BackendError> {
            Err(BackendError::transient("not part of the test"))
        }

        fn renew(&self, _: &[RenewRequest<'_>]) -> Vec<Result<Ownership, BackendError>> {
            Vec::new()
        }

        fn release(&self, _: &LockKey, _: &Owner) -> Result<Ownership, BackendError> {
            Ok(Ownership::Absent)
        }

        fn inspect(&self, _: &LockKey) -> Result<Option<Holder>, BackendError> {
            self.gate.lock().unwrap().recv().unwrap();
            Ok(None)
        }

        fn capabilities(&self) -> Capabilities {
            Capabilities::new()
        }
    }

    /// A store with one thread, and the other ends of its channels.
    fn slow() -> (Threaded<Slow>, Sender<()>, Receiver<ThreadId>) {
        let ((opener, gate), (dropped, was_dropped)) = (mpsc::channel(), mpsc::channel());
        let gate = Mutex::new(gate);
        let backend = Threaded::new(Slow { gate, dropped }, 1).unwrap();
        (backend, opener, was_dropped)
    }

    #[tokio::test]
    async fn a_call_that_blocks_or_panics_ends_neither_the_thread_nor_the_runtime() {
        let (backend, opener, _) = slow();
        let key = LockKey::new("k").unwrap();
        let wait = timeout(Duration::from_millis(10), backend.inspect(&key));
        assert!(wait.await.is_err(), "the runtime goes on");
        drop(opener);
        let error = backend.inspect(&key).await.unwrap_err();
        assert!(error.may_have_been_applied(), "{error}");
        let owner = Owner::fresh(None).unwrap();
        let released = backend.release(&key, &owner).await;
        assert_eq!(released.unwrap(), Ownership::Absent);
    }

    #[tokio::test]
    async fn a_call_that_is_dropped_before_it_starts_is_never_made() {
        let (backend, opener, _) = slow();
        let key = LockKey::new("k").unwrap();
        let mut first = backend.inspect(&key);
        assert!(timeout(Duration::ZERO, &mut first).await.is_err());
        let (made, was_made) = mpsc::channel();
        // The only thread still makes the first call.
        let second = backend.call(move |_| made.send(()));
        assert!(timeout(Duration::ZERO, second).await.is_err());
        drop(opener);
        assert!(was_made.recv().is_err());
    }

    /// Closing a store may block, and its last user may be a guard in async code.
    #[test]
    fn a_store_is_dropped_on_its_own_thread() {
        let (backend, _opener, was_dropped) = slow();
        drop(backend.clone());
        drop(backend);
        assert_ne!(was_dropped.recv().unwrap(), thread::current().id());
    }
}
