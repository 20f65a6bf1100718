//! Wake-ups: a watch of one Lease for each subscription.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::StatusCode;
use http_body_util::BodyExt as _;
use lock_core::backend::kit::{AbortOnDrop, Backoff, boxed, current_runtime, hedged, warn};
use lock_core::backend::{BackendError, LockKey, Moment, Place, Wakeup, Wakeups};
use lock_record::kit::REQUEST_LIMIT;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};

use crate::api::{Answer, Api, Body, Call};
use crate::lease::name_of;

/// Each watch needs a connection. Further waiters poll.
const MAX_WATCHES: usize = 256;

/// After this time without an event, the connection may be dead, and the watch is opened again. A
/// holder with the default ttl causes an event every 10 s.
const QUIET_LIMIT: Duration = Duration::from_secs(20);

/// How many requests to open one watch may be in flight.
const MAX_OPENINGS: usize = 3;

/// How often a waiter without a watch is woken, and after how many wake-ups it tries to get a watch
/// again.
const POLL_PAUSE: Duration = Duration::from_secs(2);
const POLLS_WITHOUT_WATCH: usize = 30;

pub(crate) struct Watches {
    api: Arc<dyn Api>,
    places: Arc<Semaphore>,
}

impl Watches {
    pub(crate) fn new(api: Arc<dyn Api>) -> Self {
        let places = Arc::new(Semaphore::new(MAX_WATCHES));
        Self { api, places }
    }
}

#[async_trait]
impl Wakeups for Watches {
    /// Waits for one attempt to open the watch. If that fails, the waiter is woken to poll.
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let runtime = self.api.runtime().cloned();
        let runtime = runtime.map_or_else(current_runtime, Ok)?;
        let changed = Arc::new(Notify::new());
        let tried = Arc::new(Notify::new());
        let watch = Watch {
            tried: Arc::clone(&tried),
            api: Arc::clone(&self.api),
            places: Arc::clone(&self.places),
            name: name_of(key),
            changed: Arc::clone(&changed),
        };
        let task = AbortOnDrop(runtime.spawn(boxed(watch.run())));
        tried.notified().await;
        Ok(Box::new(Subscription {
            changed,
            _task: task,
        }))
    }

    async fn leave(&self, _: &LockKey, _: &Place) -> Result<(), BackendError> {
        Ok(())
    }
}

impl fmt::Debug for Watches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watches")
    }
}

struct Watch {
    api: Arc<dyn Api>,
    places: Arc<Semaphore>,
    name: String,
    tried: Arc<Notify>,
    changed: Arc<Notify>,
}

impl Watch {
    async fn run(self) {
        let mut backoff = Backoff::default();
        loop {
            let start = Moment::now();
            let may_watch = self.follow().await;
            self.tried.notify_one();
            if !may_watch {
                for _ in 0..POLLS_WITHOUT_WATCH {
                    sleep(POLL_PAUSE).await;
                    self.changed.notify_one();
                }
            } else if start.elapsed() >= QUIET_LIMIT {
                backoff.reset();
            } else {
                sleep(backoff.next_pause()).await;
                // The next watch may fail too, and a deleted Lease has no state to report.
                self.changed.notify_one();
            }
        }
    }

    /// Forwards the events of one watch until it ends. Returns `false` if no watch is available,
    /// because of the limit or a missing permission.
    async fn follow(&self) -> bool {
        let Ok(_place) = self.places.try_acquire() else {
            return false;
        };
        let name = &self.name;
        let call = || Call::get(format!("?watch=1&fieldSelector=metadata.name%3D{name}"));
        // If the last watch's connection was dead, the client's idle connections may be dead too.
        let opening = hedged(POLL_PAUSE, MAX_OPENINGS, || self.api.open(call()));
        let Ok(Ok(response)) = timeout(REQUEST_LIMIT, opening).await else {
            return true;
        };
        if response.status() == StatusCode::FORBIDDEN {
            if let Ok(answer) = Answer::of(async { Ok(response) }).await {
                warn(&format!("waiters poll, because {}", answer.into_error()));
            }
            return false;
        }
        if response.status().is_success() {
            // A watch begins with the current state of its Lease, so no release is missed.
            self.tried.notify_one();
            self.pass_on(response.into_body()).await;
        }
        true
    }

    /// Renewals wake the waiter too, so that it knows when the entry expires without reading the
    /// server's clock.
    async fn pass_on(&self, mut events: Body) {
        while let Ok(Some(Ok(_))) = timeout(QUIET_LIMIT, events.frame()).await {
            self.changed.notify_one();
        }
    }
}

#[derive(Debug)]
struct Subscription {
    changed: Arc<Notify>,
    /// Dropping it ends the watch.
    _task: AbortOnDrop,
}

#[async_trait]
impl Wakeup for Subscription {
    async fn notified(&mut self) {
        self.changed.notified().await;
    }
}
