//! The session of a waiter at the store: its place in the store's queue, and its subscription to
//! wake-ups.
//!
//! The wait queue of the process keeps the place in the store's queue and the subscription to
//! wake-ups, and passes them from one queue head to the next. This saves requests, and the process
//! does not lose its turn at the store.
//!
//! When a place is dropped, a background task removes it from the store. An abandoned place would
//! delay the waiters of other processes.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::backend::{MAX_SILENCE, Place, USUAL_SILENCE, Wakeup};
use crate::engine::client::{Budget, StoreClient};
use crate::engine::shutdown::{Call, InFlight};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::task::AbortOnDrop;
use crate::types::key::LockKey;

/// The queue head's place in the store's queue, and its subscription to wake-ups. The next head
/// inherits both, so that a process needs only one subscription per key.
#[derive(Default)]
pub(crate) struct StoreSession {
    pub(crate) place: Option<PlaceGuard>,
    /// Whether the last busy response said that this waiter is in a FIFO queue at the store. A
    /// store that does not guarantee FIFO order in general may still queue some waiters. See
    /// [`Busy::is_queued`](crate::backend::Busy::is_queued).
    pub(crate) is_queued: bool,
    /// [`Busy::may_park`](crate::backend::Busy::may_park) of the last attempt.
    pub(crate) may_park: bool,
    pub(crate) subscription: Subscription,
    /// How long the last attempt took.
    pub(crate) round_trip: Duration,
    /// How long flow control (`client/window.rs`) delayed the queue head's latest attempt because
    /// the store was slow.
    pub(crate) queued: Duration,
    /// The longest time for which the store may hold back its response to the next attempt, in
    /// order to grant the lock as soon as it is free. This is `Some` only if the waiter has just
    /// received a wake-up, or if `may_park` was set.
    pub(crate) park_for: Option<Duration>,
}

/// A subscription to wake-ups.
#[derive(Default)]
pub(crate) enum Subscription {
    #[default]
    NotTried,
    /// The store has not confirmed the subscription yet. A background task waits for the
    /// confirmation, and the waiter polls the lock in the meantime.
    Pending(AbortOnDrop<Self>),
    /// Subscribing failed or timed out at this time.
    Failed(Moment),
    /// The subscription is active. The second field is the place that the waiter had in the store's
    /// queue when it subscribed. If that place changes, the waiter must subscribe again.
    Active(Box<dyn Wakeup>, Option<Place>),
}

impl Subscription {
    /// Waits for a wake-up. If `listens` is false, wake-ups are ignored.
    ///
    /// If the store has not confirmed the subscription yet, this method returns when the
    /// confirmation arrives, even if `listens` is false. The waiter must then check the lock again,
    /// because it may have missed a release before the confirmation.
    pub(crate) async fn woken(&mut self, listens: bool) {
        match self {
            Self::Active(wakeup, _) if listens => return wakeup.notified().await,
            Self::Pending(task) => {
                *self = task.await.unwrap_or_default();
                if matches!(self, Self::Active(..)) {
                    return;
                }
            }
            _ => {}
        }
        pending().await
    }
}

/// A waiter's place in the store's queue. Dropping this guard spawns a task that removes the place
/// from the store.
pub(crate) struct PlaceGuard {
    place: Place,
    store: Arc<StoreClient>,
    runtime: Handle,
    key: LockKey,
    op_timeout: Duration,
    is_owned: bool,
    /// Makes a shutdown wait until this `PlaceGuard` is dropped. The shutdown also waits for the
    /// request that removes the waiter from the store's queue: `PlaceGuard::drop` registers that
    /// request before this field is dropped.
    _counted: Call<Arc<InFlight>>,
}

impl StoreSession {
    /// How long the store must keep the waiter's place in its queue after an attempt. The time must
    /// be long enough for the waiter's next attempt to arrive.
    ///
    /// The result is twice the duration of the last attempt, plus 1 s. The doubling allows for a
    /// slower next attempt, and the extra second covers the delay between attempts. An attempt's
    /// duration includes any time that the client delayed it because the store was slow.
    ///
    /// The result is clamped to between 3 and 30 s. The upper limit bounds how long a frozen waiter
    /// can block the waiters behind it.
    pub(crate) fn max_silence(&self) -> Duration {
        let travel = self
            .round_trip
            .saturating_add(self.queued)
            .saturating_mul(2);
        let silence = travel.saturating_add(Duration::from_secs(1));
        silence.clamp(USUAL_SILENCE, MAX_SILENCE)
    }

    /// Records the waiter's place in the store's queue, which the store returned with a busy
    /// response.
    pub(crate) fn update_place(
        &mut self,
        returned: Option<Place>,
        store: &Arc<StoreClient>,
        runtime: &Handle,
        key: &LockKey,
        op_timeout: Duration,
    ) {
        match (self.place.as_mut(), returned) {
            (Some(kept), Some(place)) if kept.place == place => {
                // This waiter may have inherited its place in the store's queue from a previous
                // queue head on another runtime. Make sure that the task that later removes the
                // place is spawned on this waiter's runtime.
                kept.runtime = runtime.clone();
            }
            (_, Some(place)) => {
                self.place = Some(PlaceGuard {
                    place,
                    store: Arc::clone(store),
                    runtime: runtime.clone(),
                    key: key.clone(),
                    op_timeout,
                    is_owned: true,
                    _counted: Call::new(Arc::clone(&store.places)),
                });
            }
            (_, None) => self.forget_place(),
        }
    }

    /// Records that the lock was granted. A grant removes the waiter from the store's queue, so
    /// this method forgets the waiter's place in that queue.
    ///
    /// It also drops the subscription to wake-ups, if that was made for a specific place or is not
    /// confirmed yet. The next queue head gets a different place, so it could miss wake-ups if it
    /// reused the subscription.
    pub(crate) fn granted(&mut self) {
        self.forget_place();
        if matches!(
            &self.subscription,
            Subscription::Active(_, Some(_)) | Subscription::Pending(_)
        ) {
            self.subscription = Subscription::NotTried;
        }
    }

    /// Forgets the waiter's place in the store's queue without sending a request to remove it,
    /// because the store has already removed it.
    fn forget_place(&mut self) {
        if let Some(mut place) = self.place.take() {
            place.is_owned = false;
        }
    }
}

impl PlaceGuard {
    pub(crate) fn place(&self) -> &Place {
        &self.place
    }
}

impl Drop for PlaceGuard {
    fn drop(&mut self) {
        if !self.is_owned {
            return;
        }
        let key = self.key.clone();
        let place = self.place.clone();
        let op_timeout = self.op_timeout;
        let call = self.store.owned_call();
        let pending = self.store.pending_releases.add(&self.key);
        self.runtime.spawn(boxed(async move {
            call.get().leave(&key, &place, Budget::of(op_timeout)).await;
            drop((pending, call));
        }));
    }
}
