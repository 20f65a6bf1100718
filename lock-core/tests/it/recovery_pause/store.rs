//! A store that can be in a recovery pause.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::Deadline;
use lock_core::backend::force::LockDetails;
use lock_core::backend::kit::{Pause, SetBy};
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holder, LockBackend, LockKey, Locks,
    Moment, Owner, Ownership, RenewRequest, Wakeups,
};
use lock_testkit::Scripted;
use tokio::time::sleep;

#[derive(Debug, Clone)]
pub(super) struct Pausing {
    pub(super) inner: Scripted,
    /// How long the store takes to report a pause.
    pub(super) latency: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The store reports the first of these ends that it has not reached.
    ends: Vec<Deadline>,
    /// The owners of the attempts that met a pause.
    paused: Vec<Owner>,
}

impl Pausing {
    /// A store that pauses until each of `ends` in turn, counted from now.
    pub(super) fn until(ends: impl IntoIterator<Item = Duration>) -> Self {
        let store = Self {
            inner: Scripted::honest(),
            latency: Duration::ZERO,
            state: Arc::default(),
        };
        ends.into_iter().for_each(|end| store.pause_for(end));
        store
    }

    /// A store in which one pause of `length` follows another.
    pub(super) fn endless(length: Duration) -> Self {
        Self::until((1..10_000).map(|count| count * length))
    }

    pub(super) fn pause_for(&self, length: Duration) {
        let end = Moment::now().after(length);
        self.state.lock().unwrap().ends.push(end);
    }

    pub(super) fn locks(&self) -> Locks {
        Locks::new(self.clone())
    }

    pub(super) fn paused_owners(&self) -> Vec<Owner> {
        self.state.lock().unwrap().paused.clone()
    }

    fn pause_of(&self, request: &AcquireRequest<'_>) -> Option<Pause> {
        let mut state = self.state.lock().unwrap();
        let now = Moment::now();
        let ends = state.ends.iter().filter(|_| request.observes_pause());
        let end = ends.copied().find(|end| !end.left(&now).is_zero())?;
        state.paused.push(request.owner.clone());
        Some(Pause {
            end,
            is_recovery: true,
            set_by: SetBy::Url,
        })
    }
}

#[async_trait]
impl LockBackend for Pausing {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let Some(pause) = self.pause_of(&request) else {
            return self.inner.try_acquire(request).await;
        };
        if !self.latency.is_zero() {
            sleep(self.latency).await;
        }
        Err(pause.error("the store"))
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.inner.renew(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.inner.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.inner.inspect(key).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.inner.inspect_all(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.inner.wakeups()
    }
}
