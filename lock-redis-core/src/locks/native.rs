//! Locks that use native commands of newer servers instead of scripts. These locks have no fencing
//! tokens.
//!
//! `SET .. IFEQ` takes a lock over and renews it. `DELIFEQ` (Valkey 9.0 and later) or
//! `DELEX .. IFEQ` (Redis 8.4 and later) releases it. Each of these commands is atomic. The holder
//! and the remaining time are read by separate commands afterwards.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use lock_core::Holder;
use lock_core::backend::kit::{boxed, lock};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Busy, Grant, Moment, Owner, Ownership,
    RenewRequest,
};
use tokio::runtime::Handle;

use crate::errors::unexpected_reply;
use crate::locks::busy::busy;
use crate::reply::{Replies, Reply};
use crate::scripts::Publish;
use crate::scripts::arguments::milliseconds;
use crate::topology::admission::Conditions;
use crate::topology::{Deployment, Dispatch, Request, Resend};

/// An owner has at most 32 hex digits, a colon and a label of 128 bytes. A longer value is not one
/// of ours.
const MAX_OWNER: usize = 161;

/// The commands that delete an entry if it has a given owner.
const DELETE_COMMANDS: [&str; 2] = ["DELIFEQ", "DELEX"];

/// The longest time that an attempt waits for a [`SubscribeProbe`].
const MAX_PROBE_WAIT: Duration = Duration::from_secs(1);

/// The index into [`DELETE_COMMANDS`] is not known yet.
const UNKNOWN: u8 = u8::MAX;

/// Sends native commands.
pub(crate) struct Native {
    deployment: Arc<Deployment>,
    /// Which of [`DELETE_COMMANDS`] the server has.
    delete: AtomicU8,
    /// Whether the user has all permissions that wake-ups need.
    checked: AtomicBool,
    probe: Mutex<Option<SubscribeProbe>>,
}

/// A task that subscribes and unsubscribes, to test the user's permissions. An attempt cannot
/// always wait for its result.
#[derive(Clone)]
struct SubscribeProbe {
    since: Moment,
    outcome: Shared<BoxFuture<'static, ProbeOutcome>>,
}

/// `None` if there was no response, for example because there is no connection.
type ProbeOutcome = Option<Result<(), BackendError>>;

/// The permissions that wake-ups need.
pub(crate) struct AclCheck<'a> {
    pub(crate) channel: &'a str,
    pub(crate) publish: Publish,
    /// Whether waiters subscribe.
    pub(crate) subscribes: bool,
}

/// What is stored at a key.
struct Entry {
    ownership: Ownership,
    holder: Holder,
}

impl Native {
    pub(crate) const fn new(deployment: Arc<Deployment>) -> Self {
        Self {
            deployment,
            delete: AtomicU8::new(UNKNOWN),
            checked: AtomicBool::new(false),
            probe: Mutex::new(None),
        }
    }

    pub(crate) async fn try_acquire(
        &self,
        request: &AcquireRequest<'_>,
        check: &AclCheck<'_>,
        conditions: Conditions<'_>,
    ) -> Result<Attempt, BackendError> {
        let (key, owner) = (request.key.as_str(), request.owner.expose());
        if self.delete.load(Ordering::Relaxed) == UNKNOWN {
            // Detect a missing command or permission now instead of at the release. Use a new owner
            // so that nothing is deleted: an earlier copy of this request may have acquired the
            // lock.
            let stranger = Owner::fresh(None).map_err(|error| {
                BackendError::permanent("cannot generate random numbers").with_source(error)
            })?;
            let deleted = self.delete(key, stranger.expose(), &[]).await?.remove(0);
            if let Err(failure) = deleted
                && !failure.is_wrong_type()
            {
                return Err(self.deployment.request_failed(&failure));
            }
            self.read_entry(key, owner).await?;
        }
        if !self.checked.load(Ordering::Relaxed) {
            self.check_rights(key, request.ttl, check).await?;
        }
        let ttl = milliseconds(request.ttl);
        let set = match request.from {
            None => vec!["SET", key, owner, "NX", "PX", &ttl],
            Some(from) => vec!["SET", key, owner, "IFEQ", from.expose(), "PX", &ttl],
        };
        let set = [set];
        let set = Request::pipeline(key, &set, Dispatch::Sequential, Resend::AfterIdle)
            .with_conditions(conditions);
        let set = self.send(&set).await?.pop().ok_or_else(unexpected_reply)?;
        if matches!(&set, Ok(Reply::Text(text)) if text == b"OK") {
            return Ok(Attempt::Granted(Grant::new(None)));
        }
        // The lock is held, possibly by this owner through an earlier copy of the request. Read the
        // entry even if SET was rejected (out of memory, for example), because "not applied" must
        // be true for the earlier copy as well.
        let entry = self.read_entry(key, owner).await?;
        match (entry.ownership, set) {
            (Ownership::Held, _) => Ok(Attempt::Granted(Grant::new(None))),
            (Ownership::Absent, Ok(Reply::Nil)) => Ok(Attempt::Busy(Busy::default())),
            (Ownership::Taken, Ok(Reply::Nil)) => Ok(Attempt::Busy(busy(request, entry.holder))),
            (_, Err(failure)) => Err(self.deployment.request_failed(&failure)),
            (_, Ok(_)) => Err(unexpected_reply()),
        }
    }

    /// Sends harmless versions of the commands that wake-ups need, so that the first attempt
    /// reports a missing permission.
    async fn check_rights(
        &self,
        key: &str,
        ttl: Duration,
        check: &AclCheck<'_>,
    ) -> Result<(), BackendError> {
        let is_cluster = self.deployment.is_cluster();
        let check_first = |replies: Replies| match replies.into_iter().next() {
            // See OPTIONAL in `lua/rights.lua`.
            Some(Err(failure)) if !(is_cluster && failure.is_unknown_command()) => {
                let failure = failure.about(&[check.channel]);
                Err(self.deployment.request_failed(&failure))
            }
            _ => Ok(()),
        };
        if let Some(publish) = check.publish.command() {
            let publish = [vec![publish, check.channel, ""]];
            let publish = Request::pipeline(key, &publish, Dispatch::Sequential, Resend::AfterIdle);
            check_first(self.send(&publish).await?)?;
        }
        if is_cluster {
            // ASKING must be followed by a command, whose reply does not matter.
            let asking = [vec!["ASKING"], vec!["TYPE", key]];
            let asking = Request::pipeline(key, &asking, Dispatch::SameNode, Resend::AfterIdle);
            check_first(self.send(&asking).await?)?;
        }
        if check.subscribes {
            // A tenth of the ttl is half of the time that an attempt has by default. If the probe
            // takes longer, a later attempt sees its result.
            let probe = self.probe(check.channel);
            let wait = ttl.mul_f64(0.1).min(MAX_PROBE_WAIT);
            let wait = wait.saturating_sub(probe.since.elapsed());
            let Ok(outcome) = tokio::time::timeout(wait, probe.outcome.clone()).await else {
                return Ok(());
            };
            self.probe_slot()
                .take_if(|known| known.outcome.ptr_eq(&probe.outcome));
            match outcome {
                Some(Ok(())) => {}
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            }
        }
        self.checked.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn probe_slot(&self) -> MutexGuard<'_, Option<SubscribeProbe>> {
        lock(&self.probe)
    }

    /// Returns the probe whose result no attempt has seen yet, or starts a new one.
    fn probe(&self, channel: &str) -> SubscribeProbe {
        let (deployment, channel) = (Arc::clone(&self.deployment), channel.to_owned());
        let timeout = deployment
            .connect_timeout
            .saturating_add(deployment.probe_timeout);
        let mut slot = self.probe_slot();
        // A probe that has not finished after twice its timeout belongs to a runtime that is not
        // polled any more.
        let is_alive = |probe: &&SubscribeProbe| probe.since.elapsed() <= timeout.saturating_mul(2);
        if let Some(probe) = slot.as_ref().filter(is_alive) {
            return probe.clone();
        }
        let task = Handle::current().spawn(boxed(tokio::time::timeout(timeout, async move {
            match boxed(deployment.try_subscribing(&channel)).await {
                Ok(()) => Some(Ok(())),
                Err(failure) if deployment.is_cluster() && failure.is_unknown_command() => {
                    Some(Ok(()))
                }
                Err(failure) if failure.is_server_error() => {
                    Some(Err(deployment.request_failed(&failure.about(&[&channel]))))
                }
                Err(_) => None,
            }
        })));
        let outcome = async move { task.await.ok()?.ok()? };
        let probe = SubscribeProbe {
            since: Moment::now(),
            outcome: outcome.boxed().shared(),
        };
        slot.insert(probe).clone()
    }

    /// Renews keys that are in one slot.
    pub(crate) async fn renew(
        &self,
        renewals: &[&RenewRequest<'_>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let Some(first) = renewals.first() else {
            return Vec::new();
        };
        let ttls = renewals.iter().map(|renewal| milliseconds(renewal.ttl));
        let ttls: Vec<_> = ttls.collect();
        let commands = renewals.iter().zip(&ttls).map(|(renewal, ttl)| {
            let (key, owner) = (renewal.key.as_str(), renewal.owner.expose());
            vec!["SET", key, owner, "IFEQ", owner, "PX", ttl]
        });
        let commands: Vec<_> = commands.collect();
        // The ttl never changes, so a late copy shortens no entry.
        let key = first.key.as_str();
        let request = Request::pipeline(key, &commands, Dispatch::Independent, Resend::AfterIdle);
        let replies = match self.send(&request).await {
            Ok(replies) => replies,
            Err(error) => return renewals.iter().map(|_| Err(error.clone())).collect(),
        };
        let mut results = Vec::with_capacity(renewals.len());
        for (renewal, reply) in renewals.iter().zip(replies) {
            results.push(match reply {
                Ok(Reply::Text(text)) if text == b"OK" => Ok(Ownership::Held),
                Err(failure) if !failure.is_wrong_type() => {
                    Err(self.deployment.request_failed(&failure))
                }
                // The lock is lost, which is rare.
                _ => self.how_lost(renewal).await,
            });
        }
        results
    }

    async fn how_lost(&self, renewal: &RenewRequest<'_>) -> Result<Ownership, BackendError> {
        let entry = self.read_entry(renewal.key.as_str(), renewal.owner.expose());
        match entry.await?.ownership {
            Ownership::Held => Err(unexpected_reply()),
            ownership => Ok(ownership),
        }
    }

    /// Deletes the entry, and publishes a wake-up.
    pub(crate) async fn release(
        &self,
        key: &str,
        owner: &Owner,
        channel: &str,
        publish: Publish,
    ) -> Result<Ownership, BackendError> {
        let mut behind = vec![vec!["TYPE", key]];
        if let Some(publish) = publish.command() {
            // Its result does not matter: waiters also poll.
            behind.push(vec![publish, channel, ""]);
        }
        let replies = self.delete(key, owner.expose(), &behind).await?;
        let mut replies = replies.into_iter();
        match (replies.next(), replies.next()) {
            (Some(Ok(Reply::Number(1))), _) => Ok(Ownership::Held),
            (Some(Err(failure)), _) if !failure.is_wrong_type() => {
                Err(self.deployment.request_failed(&failure))
            }
            (Some(_), Some(Ok(Reply::Text(kind)))) => match &*kind {
                b"none" => Ok(Ownership::Absent),
                b"string" => Ok(Ownership::Taken),
                kind => Err(conflict(kind)),
            },
            // Nothing was deleted, and the reason is not known.
            (Some(_), Some(Err(failure))) => Err(self.deployment.request_failed(&failure)),
            _ => Err(unexpected_reply()),
        }
    }

    pub(crate) async fn inspect(&self, key: &str) -> Result<Option<Holder>, BackendError> {
        let entry = self.read_entry(key, "").await?;
        Ok((entry.ownership != Ownership::Absent).then_some(entry.holder))
    }

    /// Deletes the entry of `key` if it has this owner, with the command that the server supports.
    /// Returns its reply, followed by the replies to the pipelined commands in `behind`.
    async fn delete(
        &self,
        key: &str,
        owner: &str,
        behind: &[Vec<&str>],
    ) -> Result<Replies, BackendError> {
        // Try the known command first, but keep the other one: the server may have been replaced.
        let order = match self.delete.load(Ordering::Relaxed) {
            1 => [1, 0],
            _ => [0, 1],
        };
        let mut refused = None;
        for index in order {
            let delete = match DELETE_COMMANDS.get(usize::from(index)) {
                Some(&"DELEX") => vec!["DELEX", key, "IFEQ", owner],
                _ => vec!["DELIFEQ", key, owner],
            };
            let commands = [&[delete], behind].concat();
            let request =
                Request::pipeline(key, &commands, Dispatch::Sequential, Resend::AsRelease);
            let replies = self.send(&request).await?;
            match replies.first() {
                Some(Err(failure)) if failure.is_unknown_command() => {}
                // The server may be reporting an unknown command with a different message.
                Some(Err(failure)) if failure.has_code("ERR") && !failure.is_wrong_type() => {
                    refused = Some(replies);
                }
                Some(Err(failure)) if !failure.is_wrong_type() => return Ok(replies),
                _ => {
                    self.delete.store(index, Ordering::Relaxed);
                    return Ok(replies);
                }
            }
        }
        self.delete.store(UNKNOWN, Ordering::Relaxed);
        refused.ok_or_else(|| {
            BackendError::permanent(
                "the server has neither DELIFEQ nor DELEX: native commands need Valkey 9.0 or Redis 8.4",
            )
        })
    }

    /// Reads the entry of `key`, and compares its owner.
    async fn read_entry(&self, key: &str, owner: &str) -> Result<Entry, BackendError> {
        let last = MAX_OWNER.to_string();
        let commands = [
            vec!["TYPE", key],
            vec!["GETRANGE", key, "0", &last],
            vec!["PTTL", key],
        ];
        let request = Request::pipeline(key, &commands, Dispatch::Sequential, Resend::AfterIdle);
        let replies = self.send(&request).await?.into_iter();
        let mut replies =
            replies.map(|reply| reply.map_err(|failure| self.deployment.request_failed(&failure)));
        let mut next = || replies.next().unwrap_or_else(|| Err(unexpected_reply()));
        match next()? {
            Reply::Text(kind) if matches!(&*kind, b"none" | b"string") => {}
            Reply::Text(kind) => return Err(conflict(&kind)),
            _ => return Err(unexpected_reply()),
        }
        let (Reply::Text(value), Reply::Number(remaining)) = (next()?, next()?) else {
            return Err(unexpected_reply());
        };
        // -2: there is no entry. It may have expired since TYPE ran.
        if remaining == -2 {
            return Ok(Entry {
                ownership: Ownership::Absent,
                holder: Holder::new(),
            });
        }
        let ownership = if value == owner.as_bytes() {
            Ownership::Held
        } else {
            Ownership::Taken
        };
        let value = String::from_utf8_lossy(&value);
        let label = (value.len() <= MAX_OWNER).then(|| Owner::label_in(&value));
        let remaining = u64::try_from(remaining).ok().map(Duration::from_millis);
        Ok(Entry {
            ownership,
            holder: Holder::new()
                .with_label(label.flatten().map(str::to_owned))
                .with_id(Some(Owner::id_of(&value)))
                .with_remaining(remaining),
        })
    }

    async fn send(&self, request: &Request<'_>) -> Result<Replies, BackendError> {
        let replies = self.deployment.send_all(request).await?;
        if replies.len() == request.reply_count() {
            Ok(replies)
        } else {
            Err(unexpected_reply())
        }
    }
}

fn conflict(kind: &[u8]) -> BackendError {
    let kind = String::from_utf8_lossy(kind);
    BackendError::new(BackendErrorKind::Conflict, format!("a {kind}"))
}
