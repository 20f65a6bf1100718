//! Batches concurrent attempts and releases into one script call.
//!
//! The backend kit of lock-core collects the requests into batches. If no other request joins a
//! batch, the caller sends its request alone. A partial batch does not wait for one that is in
//! flight: that would save script calls, but lower the throughput over a network.
//!
//! Only releases, and exclusive attempts without a place in the wait queue, can be batched. If a
//! batched attempt finds the lock busy, it is resent alone to get the full response.
//! `grouping.rs` decides which locks can share a request.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::kit::{self, PendingRequest, RecoveryPause, boxed};
use lock_core::backend::{AcquireRequest, BackendError, BackendErrorKind, LockKey, Owner};

use super::grouping::Group;
use super::{Backend, Tokens};
use crate::errors::failure::Failure;
use crate::locks::keys::{self, Names};
use crate::locks::script_reply::{Batched, ScriptReply};
use crate::scripts::arguments::milliseconds;
use crate::scripts::{self, Publish};
use crate::topology::memory::MarkerId;
use crate::topology::{Request, Resend};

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
    open: kit::Batches<Common, Member, Batched>,
    /// Whether a batch has failed with a server error that does not show whether the script ran.
    is_refused: AtomicBool,
}

/// What the requests of a batch have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Common {
    kind: Kind,
    group: Group,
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
        publish: Publish,
    },
}

/// What one request of a batch gets.
type BatchResult = Result<Batched, BackendError>;

/// The lock and the owner of one request.
type Member = (LockKey, Owner);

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
    ) -> Result<Option<impl Future<Output = BatchResult> + use<>>, BackendError> {
        let is_fast_path = request.at_most == 1
            && request.tokens == 1
            && request.place.is_none()
            && request.from.is_none()
            // The first attempt checks the user's permissions.
            && self.learned.has_permissions.load(Ordering::Relaxed);
        let (Tokens::Clock { counter_lifetime }, true) = (self.tokens, is_fast_path) else {
            return Ok(None);
        };
        let conditions = self.conditions(request);
        let kind = Kind::Attempt {
            ttl: request.ttl,
            counter_lifetime,
            marker: conditions.marker_id(),
            pause: self.recovery.pause,
            allows_eviction: conditions.allows_eviction,
        };
        self.join(pending, kind, request.key, request.owner)
    }

    /// Adds a release to a batch. Returns `None` if it must be sent alone.
    pub(super) fn join_releases(
        &self,
        pending: Option<&PendingRequest<'_>>,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Option<impl Future<Output = BatchResult> + use<>>, BackendError> {
        let publish = self.publish;
        self.join(pending, Kind::Release { publish }, key, owner)
    }

    /// Returns the future of the request's result, or `None` if the request must be sent alone.
    ///
    /// This function and its callers are not `async`. Each nested future would store a copy of its
    /// arguments, which measurably slows down a batched lock.
    fn join(
        &self,
        pending: Option<&PendingRequest<'_>>,
        kind: Kind,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Option<impl Future<Output = BatchResult> + use<>>, BackendError> {
        let pending = pending.filter(|pending| self.batches.admits(pending));
        let Some(group) = pending.and_then(|_| self.batch_group(key)) else {
            return Ok(None);
        };
        self.check_key(key)?;
        keys::check_prefix(key)?;
        let common = Common {
            kind,
            group,
            has_queue: self.has_queues(),
        };
        let member = (key.clone(), owner.clone());
        let batches = &self.batches.open;
        Ok(batches.join(common, member, self, Self::send_batch))
    }

    /// Returns the result of each of `members`.
    async fn send_batch(self, common: Common, members: Vec<Member>) -> Vec<BatchResult> {
        // An attempt that is sent alone needs no second request if the lock is busy.
        if members.len() == 1 && forced().is_none() {
            return vec![Ok(Batched::SendAlone)];
        }
        match self.run_for_all(common, &members).await {
            Ok(results) => results,
            Err(failure) => {
                let error = self.batch_failed(&failure);
                let result = || error.clone().map_or(Ok(Batched::SendAlone), Err);
                members.iter().map(|_| result()).collect()
            }
        }
    }

    /// Sends one script call for a batch.
    async fn run_for_all(
        &self,
        common: Common,
        members: &[Member],
    ) -> Result<Vec<BatchResult>, Failure> {
        let locks = members.iter().map(|(key, _)| key);
        let keys = locks.clone().map(LockKey::as_str);
        let owners = members.iter().map(|(_, owner)| owner.expose());
        let queue = common.has_queue.then_some("queue");
        match common.kind {
            Kind::Attempt {
                ttl,
                marker,
                allows_eviction,
                ..
            } => {
                let Some((first, _)) = members.first() else {
                    return Ok(Vec::new());
                };
                let mut conditions = self.conditions_for_new_holder(first);
                conditions.allows_eviction = allows_eviction;
                conditions.marker = marker.and(conditions.marker);

                let names = Names::new(locks, ["fence"].into_iter().chain(queue));
                let keys = Vec::from_iter(keys.chain(names.iter()));
                let counter_ttl = self.counter_ttl(ttl);
                let entry_ttl = milliseconds(ttl);
                let args = Vec::from_iter([&*entry_ttl, &*counter_ttl].into_iter().chain(owners));
                let script = &scripts::ACQUIRE_MANY;
                let request = Request::script(script, &keys, &args, Resend::AfterIdle)
                    .with_conditions(conditions);
                let reply = boxed(self.deployment.run(&request)).await?;
                self.note_use(first, ttl);
                Ok(ScriptReply::parse_attempts(&reply, members.len()))
            }
            Kind::Release { publish } => {
                let queues = Names::new(locks.clone(), queue.into_iter());
                let channels = Names::new(locks, ["wake"].into_iter());
                let keys = Vec::from_iter(keys.chain(queues.iter()));
                let args = owners.zip(channels.iter()).flat_map(<[_; 2]>::from);
                let args = Vec::from_iter(args.chain([publish.argument()]));
                let request = Request::script(&scripts::RELEASE, &keys, &args, Resend::AsRelease);
                let reply = boxed(self.deployment.run(&request)).await?;
                let results = ScriptReply::parse_ownerships(&reply, members.len()).into_iter();
                Ok(results.map(|one| one.map(Batched::Released)).collect())
            }
        }
    }

    /// Returns the error for each request of a batch that has failed. Returns `None` if the server
    /// may accept separate requests, for example if the user lacks the permission for only one key.
    fn batch_failed(&self, failure: &Failure) -> Option<BackendError> {
        self.grouping.note_cross_slot(failure);
        let error = self.request_failed(failure);
        if !failure.is_server_error() {
            return Some(error);
        }
        match error.kind() {
            BackendErrorKind::Transient if !failure.is_split() => Some(error),
            // The script may have stopped partway, so these requests are not retried.
            BackendErrorKind::Unknown => {
                if !failure.may_be_resent() {
                    self.batches.is_refused.store(true, Ordering::Relaxed);
                }
                Some(error)
            }
            _ => None,
        }
    }
}
