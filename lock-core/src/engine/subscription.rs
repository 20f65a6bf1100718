//! The session of a waiter at the store: its place in the store's queue, and its subscription to
//! wake-ups.
//!
//! Both cost requests to set up, and the place is the process's turn in a FIFO order. So they
//! belong to the wait queue and not to one caller. A place that is dropped is given up in the
//! background, because it would delay the waiters of other processes.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::backend::{MAX_SILENCE, Place, USUAL_SILENCE, Wakeup};
use crate::engine::client::{Budget, StoreClient};
use crate::engine::shutdown::{Call, InFlight};
use crate::runtime::clock::Moment;
use crate::runtime::task::AbortOnDrop;
use crate::types::key::LockKey;

/// What the head of a wait queue has at the store. The next head inherits it, so that there is one
/// subscription per key.
#[derive(Default)]
pub(crate) struct StoreSession {
    pub(crate) place: Option<PlaceGuard>,
    /// [`Busy::is_queued`](crate::backend::Busy::is_queued) of the last attempt.
    pub(crate) is_queued: bool,
    pub(crate) subscription: Subscription,
    /// How long the last attempt took.
    pub(crate) round_trip: Duration,
    /// How long the head has waited for a slot in the window before its latest attempt.
    pub(crate) queued: Duration,
    /// For the next attempt, if it follows a wake-up.
    pub(crate) park_for: Option<Duration>,
}

/// A subscription to wake-ups.
#[derive(Default)]
pub(crate) enum Subscription {
    #[default]
    NotTried,
    /// A task waits for a slow confirmation, and the waiter polls meanwhile.
    Pending(AbortOnDrop<Self>),
    /// The store refused or did not answer, at that moment.
    Failed(Moment),
    /// With the place in the store's queue for which it was made.
    Active(Box<dyn Wakeup>, Option<Place>),
}

impl Subscription {
    /// Waits for a wake-up, if the waiter `listens`. A late confirmation counts as one, because the
    /// lock may have been released just before it.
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

/// A place in the store's queue. Dropping it gives the place up.
pub(crate) struct PlaceGuard {
    place: Place,
    store: Arc<StoreClient>,
    runtime: Handle,
    key: LockKey,
    op_timeout: Duration,
    is_owned: bool,
    /// Dropped after the request to leave counts as a call, so a shutdown waits for one of the two.
    _counted: Call<Arc<InFlight>>,
}

impl StoreSession {
    /// How long the store must keep the place after an attempt: the pause of a second, and twice
    /// the round trip and the wait for a slot, because the next ones may be slower.
    pub(crate) fn max_silence(&self) -> Duration {
        let travel = self
            .round_trip
            .saturating_add(self.queued)
            .saturating_mul(2);
        let silence = travel.saturating_add(Duration::from_secs(1));
        silence.clamp(USUAL_SILENCE, MAX_SILENCE)
    }

    /// Keeps the place that the store returned with a busy answer.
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
                // It may come from a waiter on another runtime.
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

    /// The store has removed the place, because it granted the lock. The next attempt gets a new
    /// one, and the subscription was for the old one.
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
        self.runtime.spawn(async move {
            call.get().leave(&key, &place, Budget::of(op_timeout)).await;
            drop((pending, call));
        });
    }
}
