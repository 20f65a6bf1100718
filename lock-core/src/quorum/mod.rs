//! A lock over several independent stores, its *members*.
//!
//! Three rules keep a second holder out, however late a request arrives:
//!
//! 1. A grant or a renewal counts only if a majority confirms it.
//! 2. An owner for which a release was sent never asks for the lock again.
//! 3. A member that may still apply a shortening does not count for a renewal with a longer ttl.
//!
//! All other code here saves time or requests, or removes entries before their ttl expires.
//!
//! A *vote* is a member's response to an attempt. In a *split vote*, several attempts each have the
//! entries of some members, and no attempt has a majority. A *shortening* is a renewal that can
//! make an entry expire earlier.
//!
//! | File | Contents |
//! |---|---|
//! | `round.rs` | one attempt, and what to do about a split vote |
//! | `gate.rs`, `contention.rs` | asking one member first if a lock is contended |
//! | `holder.rs` | finding the holder |
//! | `renewals.rs`, `release.rs`, `tally.rs` | renewing and releasing |
//! | `repair.rs` | restoring entries that members have lost |
//! | `shortenings.rs` | late requests that could undo a renewal |
//! | `owners.rs` | late requests that a release must not miss |
//! | `missed.rs` | the releases that a member has missed |
//! | `wakeups.rs` | waking waiters |
//! | `requests.rs`, `calls.rs` | asking several members, and how long to wait for them |
//! | `group.rs` | all members: how many form a majority, and which are slow |
//! | `member.rs`, `answer.rs` | the requests to one member, and its responses |
//! | `health.rs`, `independence.rs` | whether a member is failing, and whether it has a vote |
//! | `background.rs` | tasks that keep running after the caller has received its response |

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;

use crate::backend::{
    AcquireRequest, Attempt, Capabilities, Holders, LockBackend, Ownership, RenewRequest, Wakeups,
};
use crate::runtime::boxed::boxed;
use crate::types::error::{BackendError, BackendErrorKind, LockError};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

mod answer;
mod background;
mod calls;
mod contention;
mod gate;
mod group;
mod health;
mod holder;
mod independence;
mod member;
mod missed;
mod owners;
mod release;
mod renewals;
mod repair;
mod requests;
mod round;
mod shortenings;
mod tally;
mod wakeups;

use background::Background;
use calls::Calls;
use contention::Contention;
use group::Group;
use owners::ActiveOwners;
use round::Round;
use wakeups::QuorumWakeups;

/// A lock over several independent stores: the lock belongs to the owner that a majority of them
/// names (Redlock). It works as long as a majority responds.
///
/// The stores can be of different kinds. They must not replicate each other, and all clients must
/// list the same stores, in the same order. A store that reports that it is a replica has no vote,
/// and two stores that identify themselves as the same server share one vote.
///
/// On Redis, these checks need the permission for `INFO`. Without it, neither one server under two
/// names nor a replica that accepts writes is detected. One PostgreSQL server under two names is
/// never detected.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::sync::Arc;
/// use fencelock::{LockBackend, LockError, Locks, Quorum};
///
/// # #[fixtures::example(memory)]
/// # async fn main(_: Locks) -> Result<(), LockError> {
/// # let store = || -> Arc<dyn LockBackend> { Arc::new(fixtures::examples::MemoryBackend::new()) };
/// # let stores = [store(), store(), store()];
/// let locks = Locks::new(Quorum::new(stores)?);
/// locks.run("order:7", async |_guard| println!("working")).await?;
/// # Ok(()) }
/// ```
///
/// # What it guarantees
///
/// A lock stays held while a majority of the stores keeps its entry. Usually all stores have the
/// entry, so one of three may lose its data. That store gets the entry back at the next renewal.
///
/// To be safe in every case, use stores that keep their data, or keep a store that has lost its
/// data offline for one ttl. A lock that is [kept](crate::LockGuard::keep_for) is not renewed, so
/// it needs stores that keep their data.
///
/// A store that has not responded to a request to shorten a lock may still apply that request.
/// Until the store responds, it does not count for renewals that would make this lock last longer.
/// After 5 to 10 s without a response, it never counts for them again. The lock is lost if the
/// other stores do not form a majority.
///
/// # Failures
///
/// | Situation | Result |
/// |---|---|
/// | a majority names another holder | the lock is busy |
/// | a split vote: concurrent attempts each get some stores, and none gets a majority | `try_acquire` returns a transient error, and `acquire` retries. The order of the stores breaks ties |
/// | whether a holder has a majority depends on stores that do not respond | `status` returns a transient error |
/// | a store is slow | a call waits for it only if the result depends on it. Its requests continue in the background, and [`Locks::shutdown`](crate::Locks::shutdown) waits for them |
/// | a store does not respond | it gets at most about 2,000 requests in 5 s, and further requests go only to the other stores. A shutdown can take its whole limit of 5 s |
/// | a store has missed releases | a shutdown repeats them if the store has responded again, and waits a second for a store that has gone silent since. Without a response, the entries expire with their ttl, and the shutdown can still return `true` |
/// | a minority of the stores fails | locks and `status` work. With the feature `tracing`, the log warns about each failing store once a minute |
///
/// # What it cannot do
///
/// There are no fencing tokens, because the numbers of the stores differ. So nothing stops the late
/// write of a holder that was paused. **Use one store with fencing tokens if a second holder would
/// do harm.**
///
/// Elections, shared locks, semaphores and tickets are not supported either, and the order of
/// waiters is not guaranteed.
#[doc(alias = "redlock")]
pub struct Quorum {
    members: Group,
    owners: Arc<ActiveOwners>,
    contention: Contention,
    /// The tasks that restore lost entries. They have a limit of their own, because the requests to
    /// an unresponsive member can fill that member's limit.
    repairs: Background,
}

impl Quorum {
    /// Combines an odd number of stores, at least three.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] for any other number of stores, if two of them are known to be the
    /// same store ([`LockBackend::address`]), and for a store of
    /// [one machine](Capabilities::one_machine).
    pub fn new(stores: impl IntoIterator<Item = Arc<dyn LockBackend>>) -> Result<Self, LockError> {
        let stores: Vec<_> = stores.into_iter().collect();
        if stores.len() < 3 || stores.len().is_multiple_of(2) {
            let what = format!("quorum of {} stores", stores.len());
            return Err(LockError::invalid(what, "use an odd number, at least 3"));
        }
        if stores.iter().any(|store| store.capabilities().one_machine) {
            let advice = "a local store, such as files, differs on each machine; use servers only";
            return Err(LockError::invalid("quorum", advice));
        }
        let mut others = stores.as_slice();
        while let Some((store, rest)) = others.split_first() {
            let address = store.address();
            let is_same = |other: &Arc<dyn LockBackend>| {
                Arc::ptr_eq(store, other) || address.is_some() && other.address() == address
            };
            if rest.iter().any(is_same) {
                let name = address.unwrap_or_else(|| format!("{store:?}"));
                let advice = format!("{name} is listed twice; use independent stores");
                return Err(LockError::invalid("quorum", advice));
            }
            others = rest;
        }
        Ok(Self {
            owners: Arc::default(),
            repairs: Background::default(),
            members: Group::new(stores),
            contention: Contention::new(),
        })
    }

    async fn attempt(&self, request: &AcquireRequest<'_>) -> Result<Attempt, BackendError> {
        let mut round = Round::new(self, request);
        // Boxed, so that the future of a lock without contention stays small.
        if let Some(gate) = self.gate_for(request)
            && let Some(busy) = boxed(self.ask_gate(gate, &mut round, request)).await?
        {
            return Ok(busy);
        }
        round.run().await
    }
}

#[async_trait]
impl LockBackend for Quorum {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let unsupported = match (request.from, request.at_most) {
            (Some(_), _) => "handing a lock over",
            (None, 1) => return self.attempt(&request).await,
            (None, _) => "locks with several holders",
        };
        let kind = BackendErrorKind::Unsupported;
        Err(BackendError::new(kind, unsupported))
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        if renewals.is_empty() {
            return Vec::new();
        }
        self.renew_batch(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.release_all(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.status(key).await
    }

    /// Declares only what the stores can do together. Fencing and order are missing, because each
    /// store has its own tokens and its own wait queue. Shared locks are missing, because a renewal
    /// does not know the limit with which a lost entry must be restored.
    fn capabilities(&self) -> Capabilities {
        let of_members = || self.members.iter().map(|member| member.capabilities);
        let with_wakeups = of_members().filter(|store| store.wakeups).count();
        Capabilities::new()
            // A release is only sure to reach a majority, which must include a store with wake-ups.
            .with_wakeups(with_wakeups >= self.members.majority())
            .with_any_ttl(of_members().all(|store| store.any_ttl))
            .with_survives_restart(of_members().all(|store| store.survives_restart))
            .with_resends(of_members().any(|store| store.resends))
            .with_any_runtime(of_members().all(|store| store.any_runtime))
            .with_batched_reads(of_members().all(|store| store.batched_reads))
            .with_background(true)
            .with_watched_expiry(of_members().any(|store| store.watched_expiry))
            .with_pause(of_members().filter_map(|store| store.pause).max())
            .with_recovery_pause(of_members().filter_map(|store| store.recovery_pause).min())
    }

    fn add_holders(&self, holders: Holders) {
        let members = self.members.iter();
        for member in members.filter(|member| member.capabilities.recovery_pause.is_some()) {
            member.backend.add_holders(holders.clone());
        }
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        if !self.capabilities().wakeups {
            return None;
        }
        Some(Arc::new(QuorumWakeups(self.members.clone())))
    }

    async fn idle(&self) {
        // Repairs come first, because a repair can start background requests to the members.
        self.repairs.idle().await;
        // Concurrently, so that a dead member does not use up the time of the others.
        let mut calls = Calls::new();
        for (index, member) in self.members.iter().enumerate() {
            calls.push(index, member.idle());
        }
        calls.finish().await;
    }
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Quorum").field(&self.members).finish()
    }
}
