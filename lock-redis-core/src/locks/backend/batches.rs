//! Batches concurrent attempts and releases into one script call.
//!
//! The backend kit of lock-core collects the requests into batches. If no other request joins a
//! batch, the caller sends its request alone.
//!
//! Only releases, and exclusive attempts without a place in the wait queue, can be batched. If a
//! batched attempt finds the lock busy, it is resent alone to get the full response.
//!
//! A proxy such as Envoy or twemproxy routes each script by its first key, which is the key of a
//! lock. The client detects automatically which locks can share a request.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::kit::{self, PendingRequest, RecoveryPause};
use lock_core::backend::{AcquireRequest, BackendError, BackendErrorKind, LockKey, Owner};

use super::Backend;
use super::renewals::BY_SLOT;
use crate::errors::failure::Failure;
use crate::locks::keys::{self, Names};
use crate::locks::script_reply::ScriptReply;
use crate::scripts;
use crate::scripts::arguments::milliseconds;
use crate::topology::connection::Attempting;
use crate::topology::marker::MarkerId;

/// Whether a test forces batches on or off. With `always`, single requests are batches too, and
/// with `never` there are none.
#[cfg(feature = "test-util")]
fn forced() -> Option<bool> {
    static FORCED: std::sync::OnceLock<Option<bool>> = std::sync::OnceLock::new();
    *FORCED.get_or_init(|| match std::env::var("FENCELOCK_BATCHES").as_deref() {
        Ok("always") => Some(true),
        Ok("never") => Some(false),
        _ => None,
    })
}

#[cfg(not(feature = "test-util"))]
const fn forced() -> Option<bool> {
    None
}

/// The open batches of a backend.
pub(super) struct Batches {
    open: kit::Batches<Group, (LockKey, Owner), Option<ScriptReply>>,
    /// Whether a batch has failed with a server error that does not show whether the script ran.
    is_refused: AtomicBool,
}

/// What the requests of a batch have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    kind: Kind,
    slot: u16,
    has_queue: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Attempt {
        ttl: Duration,
        counter_lifetime: Duration,
        /// The first key of a batch stands for all when the server is inspected.
        marker: Option<MarkerId>,
        pause: RecoveryPause,
        allows_eviction: bool,
    },
    Release {
        publish: &'static str,
    },
}

/// The result of a batched request. `None` means that nothing was changed, and that the request
/// must be sent alone.
type Answer = Result<Option<ScriptReply>, BackendError>;

impl Batches {
    pub(super) fn new() -> Self {
        Self {
            open: kit::Batches::new(scripts::MAX_TOGETHER),
            is_refused: AtomicBool::new(false),
        }
    }

    fn admits(&self, request: &PendingRequest<'_>) -> bool {
        forced().unwrap_or(!request.is_alone()) && !self.is_refused.load(Ordering::Relaxed)
    }
}

impl Backend {
    /// Counts a request as pending until the returned value is dropped. Returns `None` if this
    /// backend does not batch.
    pub(super) fn begin_request(&self) -> Option<PendingRequest<'_>> {
        (!self.is_native()).then(|| self.batches.open.begin())
    }

    /// Adds an attempt to a batch. Returns `None` if it must be sent alone.
    pub(super) fn join_attempts(
        &self,
        pending: Option<&PendingRequest<'_>>,
        request: &AcquireRequest<'_>,
    ) -> Result<Option<impl Future<Output = Answer> + use<>>, BackendError> {
        let is_fast_path = request.at_most == 1
            && request.tokens == 1
            && request.place.is_none()
            && request.from.is_none()
            // The first attempt checks the user's permissions.
            && self.acl_checked.load(Ordering::Relaxed);
        let (Some(counter_lifetime), true) = (self.counter_lifetime, is_fast_path) else {
            return Ok(None);
        };
        let attempting = self.attempting(request);
        let kind = Kind::Attempt {
            ttl: request.ttl,
            counter_lifetime,
            marker: attempting.marker(),
            pause: self.recovery.pause,
            allows_eviction: attempting.allows_eviction,
        };
        self.join(pending, kind, request.key, request.owner)
    }

    /// Adds a release to a batch. Returns `None` if it must be sent alone.
    pub(super) fn join_releases(
        &self,
        pending: Option<&PendingRequest<'_>>,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Option<impl Future<Output = Answer> + use<>>, BackendError> {
        let kind = Kind::Release {
            publish: self.publish(),
        };
        self.join(pending, kind, key, owner)
    }

    fn join(
        &self,
        pending: Option<&PendingRequest<'_>>,
        kind: Kind,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Option<impl Future<Output = Answer> + use<>>, BackendError> {
        let pending = pending.filter(|pending| self.batches.admits(pending));
        let Some(slot) = pending.and_then(|_| self.slot_for_batch(key)) else {
            return Ok(None);
        };
        self.check_key(key)?;
        keys::check_prefix(key)?;
        let group = Group {
            kind,
            slot,
            has_queue: self.has_queues(),
        };
        let (batches, request) = (&self.batches.open, (key.clone(), owner.clone()));
        Ok(batches.join(group, request, self, Self::send_together))
    }

    /// The slot that all keys in the batch of `key` must share. `None` if `key` cannot be batched.
    pub(super) fn slot_for_batch(&self, key: &LockKey) -> Option<u16> {
        let slot = self.shared_slot(key)?;
        // Without a hash tag, two keys hardly ever have the same slot.
        let has_others = slot == 0 || keys::hash_tag(key.as_str()).is_some();
        (has_others && self.deployment.keeps_keys_together()).then_some(slot)
    }

    /// Limits later batches to one slot, if the server has rejected one for its several slots.
    pub(super) fn note_cross_slot(&self, failure: &Failure) {
        if failure.has_code("CROSSSLOT") {
            self.grouping.fetch_max(BY_SLOT, Ordering::Relaxed);
        }
    }

    /// Sends one script call for a batch.
    async fn send_together(self, group: Group, requests: Vec<(LockKey, Owner)>) -> Vec<Answer> {
        // An attempt that is sent alone needs no second request if the lock is busy.
        if requests.len() == 1 && forced().is_none() {
            return vec![Ok(None)];
        }
        let locks = requests.iter().map(|(key, _)| key);
        let keys = locks.clone().map(LockKey::as_str);
        let owners = requests.iter().map(|(_, owner)| owner.expose());
        let queue = group.has_queue.then_some("queue");
        let replied = match group.kind {
            Kind::Attempt {
                ttl,
                marker,
                allows_eviction,
                ..
            } => {
                let names = Names::new(locks, ["fence"].into_iter().chain(queue));
                let keys: Vec<_> = keys.chain(names.iter()).collect();
                let counter_ttl = self.counter_ttl(ttl);
                let ttl = milliseconds(ttl);
                let args: Vec<_> = [&*ttl, &*counter_ttl].into_iter().chain(owners).collect();
                let attempting = requests.first().map(|(key, _)| Attempting {
                    allows_eviction,
                    ..self.attempting_at(key, marker.is_some())
                });
                self.try_run_as(&scripts::ACQUIRE_MANY, &keys, &args, attempting)
                    .await
            }
            Kind::Release { publish } => {
                let queues = Names::new(locks.clone(), queue.into_iter());
                let wakes = Names::new(locks, ["wake"].into_iter());
                let keys: Vec<_> = keys.chain(queues.iter()).collect();
                let args = owners.zip(wakes.iter());
                let args = args.flat_map(|(owner, wake)| [owner, wake]);
                let args: Vec<_> = args.chain([publish]).collect();
                self.try_run(&scripts::RELEASE, &keys, &args).await
            }
        };
        let error = match replied {
            Ok(Ok(reply)) => {
                let count = requests.len();
                return match group.kind {
                    Kind::Attempt { .. } => ScriptReply::parse_attempts(&reply, count),
                    Kind::Release { .. } => {
                        let answers = ScriptReply::parse_ownerships(&reply, count).into_iter();
                        let answers = answers.map(|answer| answer.map(ScriptReply::Owner));
                        answers.map(|answer| answer.map(Some)).collect()
                    }
                };
            }
            Ok(Err(failure)) => {
                self.note_cross_slot(&failure);
                let error = self.request_failed(&failure);
                // The server may accept separate requests, for example if the user lacks the
                // permission for only one of the keys.
                let is_refusal = match error.kind() {
                    BackendErrorKind::Transient => failure.is_split(),
                    kind => kind != BackendErrorKind::Unknown,
                };
                if failure.is_server_error() && is_refusal {
                    return requests.iter().map(|_| Ok(None)).collect();
                }
                // The script may have stopped partway, so these requests are not retried.
                if error.kind() == BackendErrorKind::Unknown
                    && failure.is_server_error()
                    && !failure.may_be_resent()
                {
                    self.batches.is_refused.store(true, Ordering::Relaxed);
                }
                error
            }
            Err(error) => error,
        };
        requests.iter().map(|_| Err(error.clone())).collect()
    }
}
