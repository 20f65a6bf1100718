//! Waiters in the queue that the server keeps for each lock: see `lua/queue.lua`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use lock_core::backend::kit::boxed;
use lock_core::backend::{
    AcquireRequest, BackendError, Busy, LockKey, Ownership, Place, Wakeup, Wakeups,
};
use tokio::runtime::Handle;

use super::Backend;
use crate::errors::unexpected_reply;
use crate::locks::keys;
use crate::locks::script_reply::ScriptReply;
use crate::reply::Reply;
use crate::scripts;
use crate::scripts::arguments::limit_argument;
use crate::topology::{Request, Resend};

/// The identity of a waiter in the scripts.
pub(super) struct QueuedWaiter {
    /// `LIMIT:CLIENT.NUMBER`.
    member: String,
    /// The server's time of its first attempt, in microseconds. Empty if this is the first one.
    arrival: String,
    /// Whether it was subscribed to its wake-ups before this attempt.
    listening: bool,
}

impl QueuedWaiter {
    pub(super) fn parts(&self) -> (&str, &str) {
        (&self.member, &self.arrival)
    }

    /// Parses the place that lock-core keeps between attempts.
    fn parse(place: &Place) -> Option<Self> {
        let (member, arrival) = place.as_str().split_once(' ')?;
        Some(Self {
            member: member.to_owned(),
            arrival: arrival.to_owned(),
            listening: false,
        })
    }
}

/// A waiter whose first attempt has no response yet, and that may already be in the queue. Only
/// this guard knows its place, and it leaves the queue when it is dropped.
pub(super) struct UnansweredWaiter {
    backend: Backend,
    key: LockKey,
    member: Option<String>,
    runtime: Handle,
}

impl UnansweredWaiter {
    /// Disarms the guard, because the caller knows the place from the response.
    #[allow(
        clippy::boxed_local,
        reason = "boxed, so that the attempt's future is small"
    )]
    pub(super) fn answered(mut self: Box<Self>) {
        self.member = None;
    }
}

impl Drop for UnansweredWaiter {
    fn drop(&mut self) {
        if let Some(member) = self.member.take() {
            let (backend, key) = (self.backend.clone(), self.key.clone());
            self.runtime.spawn(boxed(async move {
                drop(backend.leave_queue(&key, &member).await)
            }));
        }
    }
}

impl Backend {
    /// The key of the wait queue. `None` if locks have none.
    pub(super) fn queue(&self, key: &LockKey) -> Result<Option<String>, BackendError> {
        self.has_queues().then(|| keys::queue(key)).transpose()
    }

    /// Whether locks have wait queues. Both this backend's settings and the server must allow them.
    pub(super) fn has_queues(&self) -> bool {
        self.is_ordered() && !self.learned.is_unordered.load(Ordering::Relaxed)
    }

    /// Returns the waiter for `request` if this attempt enters the queue or has a place in it. A
    /// new waiter can enter only if it is already subscribed to its wake-ups.
    pub(super) fn waiter(&self, request: &AcquireRequest<'_>) -> Option<QueuedWaiter> {
        if !request.waits || request.from.is_some() {
            return None;
        }
        if let Some(place) = request.place {
            return QueuedWaiter::parse(place);
        }
        let wakeups = self.wakeups.as_ref()?;
        wakeups.is_listening(request.key).then(|| QueuedWaiter {
            member: wakeups.new_waiter(&limit_argument(request.at_most)),
            arrival: String::new(),
            listening: true,
        })
    }

    /// Returns a guard that removes `waiter` from the queue if this is its first attempt and no
    /// response arrives.
    pub(super) fn leave_unless_answered(
        &self,
        key: &LockKey,
        waiter: Option<&QueuedWaiter>,
    ) -> Option<Box<UnansweredWaiter>> {
        let waiter = waiter.filter(|waiter| waiter.listening)?;
        Some(Box::new(UnansweredWaiter {
            backend: self.clone(),
            key: key.clone(),
            member: Some(waiter.member.clone()),
            runtime: Handle::try_current().ok()?,
        }))
    }

    async fn leave_queue(&self, key: &LockKey, member: &str) -> Result<(), BackendError> {
        self.leave_again_if_woken(key, member);
        let channel = self.channel(key)?;
        let args = ["", &channel, self.publish.argument(), member];
        self.release_and_wake(key, &args).await.map(drop)
    }

    /// A late copy of an attempt can put a waiter back into the queue after it has left. If that
    /// waiter is woken, it must leave again. Otherwise the lock stays free until the server skips
    /// it.
    fn leave_again_if_woken(&self, key: &LockKey, member: &str) {
        let Some(wakeups) = &self.wakeups else {
            return;
        };
        // `wakeups` owns the closure, so a strong reference would form a cycle.
        let weak = Arc::downgrade(wakeups);
        let backend = Self {
            wakeups: None,
            ..self.clone()
        };
        let (key, waiter) = (key.clone(), member.to_owned());
        wakeups.remember_left(member, move || {
            let (Some(wakeups), Ok(runtime)) = (weak.upgrade(), Handle::try_current()) else {
                return;
            };
            let backend = Self {
                wakeups: Some(wakeups),
                ..backend
            };
            runtime.spawn(boxed(async move {
                drop(backend.leave_queue(&key, &waiter).await)
            }));
        });
    }

    /// Adds the waiter's place to a busy response.
    pub(super) fn place(
        &self,
        busy: Busy,
        request: &AcquireRequest<'_>,
        waiter: Option<QueuedWaiter>,
        reply: &Reply,
    ) -> Busy {
        let (Some(wakeups), Some((recheck, arrival))) = (&self.wakeups, ScriptReply::queued(reply))
        else {
            return busy;
        };
        if !request.waits || request.from.is_some() || arrival.is_empty() {
            return busy;
        }
        // The subscription may have ended meanwhile.
        let listening = waiter.as_ref().is_some_and(|waiter| waiter.listening)
            && wakeups.is_listening(request.key);
        let member = waiter.map_or_else(
            || wakeups.new_waiter(&limit_argument(request.at_most)),
            |waiter| waiter.member,
        );
        busy.with_place(Place::new(format!("{member} {arrival}")))
            .with_recheck(recheck)
            .with_listening(listening)
    }

    /// Records whether the user may use the queue, which the reply to the first attempt shows.
    pub(super) fn check_order(&self, reply: Reply) -> Reply {
        match reply {
            Reply::List(mut parts) if matches!(parts.first(), Some(Reply::Text(word)) if word == b"unordered") =>
            {
                self.learned.is_unordered.store(true, Ordering::Relaxed);
                parts.pop().unwrap_or(Reply::Nil)
            }
            reply => reply,
        }
    }

    /// Releases a lock or removes a waiter, and wakes the next ones.
    pub(super) async fn release_and_wake(
        &self,
        key: &LockKey,
        args: &[&str],
    ) -> Result<Ownership, BackendError> {
        let queue = self.queue(key)?;
        // The counter's key lets a release grant a parked attempt. Only a client that has waited
        // before pays the cost of sending it.
        let has_waited = self.wakeups.as_ref().is_some_and(|it| it.has_waited());
        let fence = (queue.is_some() && has_waited)
            .then(|| self.fence(key))
            .transpose()?;
        let keys: &[&str] = match (&queue, &fence) {
            (Some(queue), Some(fence)) => &[key.as_str(), queue, fence],
            (Some(queue), None) => &[key.as_str(), queue],
            (None, _) => &[key.as_str()],
        };
        let request = Request::script(&scripts::RELEASE, keys, args, Resend::AsRelease);
        let reply = self.run_in_order(&request, 1).await?;
        let released = ScriptReply::parse_ownerships(&reply, 1).pop();
        released.unwrap_or_else(|| Err(unexpected_reply()))
    }
}

#[async_trait]
impl Wakeups for Backend {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let Some(wakeups) = &self.wakeups else {
            return Err(BackendError::permanent("this backend has no wake-ups"));
        };
        let waiter = place.and_then(QueuedWaiter::parse);
        wakeups
            .subscribe(key, waiter.as_ref().map(|waiter| &*waiter.member))
            .await
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        let Some(waiter) = QueuedWaiter::parse(place) else {
            return Ok(());
        };
        boxed(self.leave_queue(key, &waiter.member)).await
    }
}
