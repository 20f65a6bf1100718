//! Acquiring, releasing and inspecting a lock: each is one script, or a few native commands.

use std::sync::atomic::Ordering;

use lock_core::Holder;
use lock_core::backend::kit::{Boxed, boxed};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Busy, Grant, LockBackend as _,
    LockKey, Owner, Ownership,
};
use lock_core::fencing::MAX_TOKENS;

use super::Backend;
use super::queue::QueuedWaiter;
use super::reads::Read;
use crate::errors::{after_unsettled_attempt, unexpected_reply};
use crate::locks::busy::busy;
use crate::locks::native::AclCheck;
use crate::locks::replicas::{Granted, Replicas};
use crate::locks::script_reply::{Batched, ScriptReply};
use crate::scripts;
use crate::scripts::arguments::{argument, limit_argument, milliseconds};
use crate::topology::{Request, Resend};
use crate::wakeups::Parking;

/// A batched request does not talk to the server itself. The futures that do are boxed, because
/// they are several times larger, and allocators are slow above a kilobyte.
impl Backend {
    /// Sends an attempt by the cheapest way: as a plain `SET`, in a batch, or alone.
    pub(super) async fn attempt(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<Attempt, BackendError> {
        if self.can_use_set_nx(request) && boxed(self.try_set_nx(request)).await? {
            return Ok(Attempt::Granted(Grant::default()));
        }
        let pending = self.begin_request();
        let mut is_unsettled = false;
        if let Some(result) = self.join_attempts(pending.as_ref(), request)? {
            match result.await? {
                Batched::Granted(fencing) => {
                    return self.granted(request, Grant::new(Some(fencing))).await;
                }
                Batched::SendAlone => {}
                Batched::Unsettled => is_unsettled = true,
                Batched::Released(_) => return Err(unexpected_reply()),
            }
        }
        boxed(self.try_acquire_alone(request, is_unsettled)).await
    }

    /// Records that this client may hold locks from now on.
    pub(super) fn note_grant(&self, key: &LockKey) {
        // All threads read the flag, so write it only once.
        if !self.learned.has_granted.load(Ordering::Relaxed) && !key.__is_helper() {
            self.learned.has_granted.store(true, Ordering::Relaxed);
        }
    }

    /// Sends an attempt outside a batch. `is_unsettled` means that its batch may have created an
    /// entry.
    async fn try_acquire_alone(
        &self,
        request: &AcquireRequest<'_>,
        is_unsettled: bool,
    ) -> Result<Attempt, BackendError> {
        let key = request.key;
        let fence = self.fence(key)?;
        if let Some(native) = &self.native {
            let check = AclCheck {
                channel: &self.channel(key)?,
                publish: self.publish,
                subscribes: self.wakeups.is_some(),
            };
            return boxed(native.try_acquire(request, &check, self.conditions(request))).await;
        }
        let (owner, ttl) = (request.owner.expose(), milliseconds(request.ttl));
        let counter_ttl = self.counter_ttl(request.ttl);
        let queue = self.queue(key)?;
        let keys: &[&str] = match &queue {
            Some(queue) => &[key.as_str(), &fence, queue],
            None => &[key.as_str(), &fence],
        };
        let usual = [owner, &ttl, &counter_ttl, self.publish.argument()];
        let waiter = queue.as_ref().and_then(|_| self.waiter(request));
        let parking = match (&self.wakeups, &waiter) {
            (Some(wakeups), Some(waiter)) => {
                wakeups.prepare_parking(request, waiter.parts().0).await
            }
            _ => None,
        };
        let (tokens, limit, mut silence, all);
        let checked = self.learned.has_permissions.load(Ordering::Relaxed);
        let is_fast_path = request.tokens <= 1 && request.from.is_none() && request.at_most == 1;
        let args = if checked && is_fast_path && waiter.is_none() {
            &usual[..]
        } else {
            tokens = argument(request.tokens.clamp(1, MAX_TOKENS));
            let from = request.from.map_or("", Owner::expose);
            (limit, silence) = (
                limit_argument(request.at_most),
                milliseconds(request.max_silence),
            );
            if let Some(parking) = &parking {
                silence = format!("{silence} {} {}", parking.time.as_millis(), parking.nonce);
            }
            let (member, arrival) = waiter.as_ref().map_or(("", ""), QueuedWaiter::parts);
            let rights = std::iter::once(&usual[3]).chain(self.rights());
            let rights = rights.filter(|_| !checked).copied();
            let args = usual
                .into_iter()
                .chain([&*tokens, from, &*limit, member, arrival, &*silence]);
            all = args.chain(rights).collect::<Vec<_>>();
            &all
        };
        let unanswered = self.leave_unless_answered(key, waiter.as_ref());
        let attempt = Request::script(&scripts::ACQUIRE, keys, args, Resend::AfterIdle)
            .with_conditions(self.conditions(request));
        let reply = match self.run_in_order(&attempt, 2).await {
            Err(error) if is_unsettled => return Err(after_unsettled_attempt(error)),
            reply => reply?,
        };
        self.note_use(key, request.ttl);
        if let Some(waiter) = unanswered {
            waiter.answered();
        }
        let reply = self.check_order(reply);
        if let Some(parking) = parking.filter(|_| ScriptReply::is_parked(&reply)) {
            return self.finish_parked(*request, parking).await;
        }
        if request.tokens == 0 && ScriptReply::is_unnumbered(&reply) {
            // An earlier copy of the request acquired the lock.
            return Ok(Attempt::Granted(Grant::default()));
        }
        match ScriptReply::parse(&reply, &fence)? {
            ScriptReply::Granted(grant) => {
                if request.from.is_none() {
                    self.learned.has_permissions.store(true, Ordering::Relaxed);
                }
                self.granted(request, grant).await
            }
            ScriptReply::Busy(holder) => {
                let busy = busy(request, holder);
                Ok(Attempt::Busy(self.place(busy, request, waiter, &reply)))
            }
            // There is no entry to take over.
            ScriptReply::Owner(Ownership::Absent) => Ok(Attempt::Busy(Busy::default())),
            ScriptReply::Owner(_) => Err(unexpected_reply()),
        }
    }

    /// See [`LockBackend::release`](lock_core::LockBackend::release).
    pub(super) async fn release_entry(
        &self,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Ownership, BackendError> {
        let pending = self.begin_request();
        if let Some(result) = self.join_releases(pending.as_ref(), key, owner)? {
            match result.await? {
                Batched::Released(ownership) => return Ok(ownership),
                Batched::SendAlone => {}
                Batched::Granted(_) | Batched::Unsettled => return Err(unexpected_reply()),
            }
        }
        let channel = self.channel(key)?;
        if let Some(native) = &self.native {
            return boxed(native.release(key.as_str(), owner, &channel, self.publish)).await;
        }
        let args = [owner.expose(), &channel, self.publish.argument()];
        boxed(self.release_and_wake(key, &args)).await
    }

    /// See [`LockBackend::inspect`](lock_core::LockBackend::inspect).
    ///
    /// Applications use this read as a health check, so it fails on a server that may evict locks.
    /// That ends with the first grant: a process that may hold locks must keep running. Helper keys
    /// can always be read, because they contain the records of jobs.
    pub(super) async fn read_holder_unless_evicting(
        &self,
        key: &LockKey,
    ) -> Result<Option<Holder>, BackendError> {
        let holder = self.read_holder(key).await?;
        if !self.allows_eviction
            && !self.learned.has_granted.load(Ordering::Relaxed)
            && !key.__is_helper()
        {
            let mut conditions = self.conditions_for_new_holder(key);
            conditions.marker = None;
            boxed(self.deployment.refuse_eviction(key.as_str(), conditions)).await?;
        }
        Ok(holder)
    }

    /// Reads the holder of `key`, whatever the server's eviction policy is.
    pub(crate) async fn read_holder(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let fence = self.fence(key)?;
        if let Some(native) = &self.native {
            return boxed(native.inspect(key.as_str())).await;
        }
        let reply = self.read(Read::Holder, key, &fence).await?;
        match ScriptReply::parse(&reply, &fence)? {
            ScriptReply::Busy(holder) => Ok(Some(holder)),
            ScriptReply::Owner(Ownership::Absent) => Ok(None),
            _ => Err(unexpected_reply()),
        }
    }
}

/// Steps of the operations.
impl Backend {
    /// Waits for the grant of a parked attempt. If none arrives, resends the attempt, which then
    /// finds the grant, acquires the free lock, or ends the parking.
    fn finish_parked<'a>(
        &'a self,
        mut request: AcquireRequest<'a>,
        parking: Parking,
    ) -> Boxed<'a, Result<Attempt, BackendError>> {
        boxed(async move {
            if let Some(fencing) = parking.grant(request.tokens).await {
                return self.granted(&request, Grant::new(Some(fencing))).await;
            }
            request.park_for = None;
            let answer = self.try_acquire_alone(&request, false).await;
            answer.map_err(|error| error.with_kind(BackendErrorKind::Unknown))
        })
    }

    /// Returns the result of a granted attempt, once enough replicas have acknowledged the grant.
    async fn granted(
        &self,
        request: &AcquireRequest<'_>,
        grant: Grant,
    ) -> Result<Attempt, BackendError> {
        if let Some(replicas) = &self.replicas {
            boxed(self.wait_for_replicas(replicas, request)).await?;
        }
        Ok(Attempt::Granted(grant))
    }

    /// Waits until enough replicas have acknowledged a grant, and releases the lock if they do not.
    async fn wait_for_replicas(
        &self,
        replicas: &Replicas,
        request: &AcquireRequest<'_>,
    ) -> Result<(), BackendError> {
        let grant = Granted {
            key: request.key.clone(),
            fence: self.fence(request.key)?,
            owner: request.owner.clone(),
        };
        let Err(error) = replicas.wait_for(grant, request.ttl).await else {
            return Ok(());
        };
        match self.release(request.key, request.owner).await {
            // The state of the replicas is unknown, but the grant is certainly released.
            Ok(_) if error.kind() == BackendErrorKind::Unknown => Err(BackendError::transient(
                format!("{error}; the lock was released again"),
            )
            .with_source(error)
            .with_source_in_message()),
            Ok(_) => Err(error),
            Err(_) => Err(BackendError::unknown(format!(
                "{error}; undoing the grant failed too, so the lock may still be held"
            ))),
        }
    }
}
