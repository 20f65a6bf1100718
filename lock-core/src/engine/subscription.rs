//! The session of a waiter at the store: its place in the store's queue, and its subscription to
//! wake-ups.
//!
//! Getting a place and subscribing both cost requests, and the place determines when this process
//! is served. So both belong to the process's wait queue, and outlive a single caller. Dropping a
//! place removes it from the store in the background, because it would otherwise delay the waiters
//! of other processes.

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
    /// [`Busy::is_queued`](crate::backend::Busy::is_queued) of the last attempt.
    pub(crate) is_queued: bool,
    pub(crate) subscription: Subscription,
    /// How long the last attempt took.
    pub(crate) round_trip: Duration,
    /// How long the head waited for a request permit before its latest attempt.
    pub(crate) queued: Duration,
    /// How long the store may hold back its response to the next attempt, while it waits for the
    /// lock to become free. Set only after a wake-up.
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
    /// Waits for a wake-up, if `listens` is set. The confirmation of a pending subscription always
    /// counts as a wake-up, because the lock may have been released just before it.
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

/// A place in the store's queue. Dropping the guard leaves that queue in the background.
pub(crate) struct PlaceGuard {
    place: Place,
    store: Arc<StoreClient>,
    runtime: Handle,
    key: LockKey,
    op_timeout: Duration,
    is_owned: bool,
    /// Makes a shutdown wait for this place. The field is dropped only after `drop` has counted the
    /// request that removes the place as in flight. So a shutdown always sees either the place or
    /// that request.
    _counted: Call<Arc<InFlight>>,
}

impl StoreSession {
    /// How long the store must keep the place after an attempt, so that the next attempt arrives in
    /// time.
    ///
    /// The time is one second for the delay between attempts, plus twice the sum of the last round
    /// trip and the last wait for a request permit, because both may take longer next time. The
    /// result is between 3 and 30 s. The upper limit exists because a frozen waiter delays the
    /// others for this long.
    pub(crate) fn max_silence(&self) -> Duration {
        let travel = self
            .round_trip
            .saturating_add(self.queued)
            .saturating_mul(2);
        let silence = travel.saturating_add(Duration::from_secs(1));
        silence.clamp(USUAL_SILENCE, MAX_SILENCE)
    }

    /// Keeps the place that the store returned with a busy response.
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
                // The place may have been inherited from a waiter on another runtime.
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

    /// Updates the session after a grant. The store removes the waiter's place when it grants the
    /// lock. A subscription that may belong to that place is dropped, because the next attempt gets
    /// a new place.
    pub(crate) fn granted(&mut self) {
        self.forget_place();
        if matches!(
            &self.subscription,
            Subscription::Active(_, Some(_)) | Subscription::Pending(_)
        ) {
            self.subscription = Subscription::NotTried;
        }
    }

    /// Forgets the place, because the store has removed it.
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
