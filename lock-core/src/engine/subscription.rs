//! The session of a waiter at the store: its place in the store's queue, and its subscription to
//! wake-ups.
//!
//! Getting a place in the store's queue and subscribing to wake-ups both cost requests, and the
//! place determines when this process is served. So both belong to the process's wait queue, and
//! outlive a single caller. When a place is dropped, a background task removes it from the store,
//! because an abandoned place would delay the waiters of other processes.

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
    /// Whether the last busy response said that the store serves this waiter in FIFO order. Some
    /// stores do that for individual waiters, although they cannot guarantee it for all. See
    /// [`Busy::is_queued`](crate::backend::Busy::is_queued).
    pub(crate) is_queued: bool,
    pub(crate) subscription: Subscription,
    /// How long the last attempt took.
    pub(crate) round_trip: Duration,
    /// How long flow control (`client/window.rs`) delayed the queue head's latest attempt because
    /// the store was slow.
    pub(crate) queued: Duration,
    /// How long the store may delay its response to the next attempt, while it waits for the lock
    /// to become free. It is `None` unless that attempt follows a wake-up.
    pub(crate) park_for: Option<Duration>,
}

/// A subscription to wake-ups.
#[derive(Default)]
pub(crate) enum Subscription {
    #[default]
    NotTried,
    /// The store is slow to confirm the subscription. A task waits for the confirmation while the
    /// waiter polls.
    Pending(AbortOnDrop<Self>),
    /// Subscribing failed or timed out at this time.
    Failed(Moment),
    /// The subscription is active. The second field is the place in the store's queue for which it
    /// was made.
    Active(Box<dyn Wakeup>, Option<Place>),
}

impl Subscription {
    /// Waits for a wake-up. If `listens` is false, the wake-ups of an active subscription are
    /// ignored. The method also returns when the store confirms a pending subscription, regardless
    /// of `listens`, because the waiter may have missed a release just before that confirmation.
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
    /// Makes a shutdown wait while the waiter has its place in the store's queue. The guard's
    /// `Drop` counts the request that removes the place as in flight before this field is dropped.
    /// So the shutdown waits for that request too.
    _counted: Call<Arc<InFlight>>,
}

impl StoreSession {
    /// How long the store must keep the waiter's place in its queue after an attempt. The time must
    /// be long enough for the waiter's next attempt to arrive.
    ///
    /// The result is 1 s for the delay between attempts, plus twice the duration of the last
    /// attempt, in case the next one is slower. That duration includes any time that flow control
    /// held the attempt back.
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
                // Dropping `kept` spawns a task that leaves the store's queue. Make that task run
                // on this waiter's runtime, because `kept` may come from a previous queue head on
                // another runtime.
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

    /// Forgets the waiter's place in the store's queue, because the store removes that place when
    /// it grants the lock. Also drops a subscription that is tied to that place or is still
    /// pending. The next queue head gets a different place, and could miss its wake-ups if it
    /// inherited that subscription.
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
