//! A lock over several independent stores.
//!
//! | File | Contents |
//! |---|---|
//! | `attempt.rs` | trying to take the lock |
//! | `round.rs` | asking the members until a majority has decided |
//! | `holder.rs` | finding the holder |
//! | `renewals.rs` | renewing it, and setting lost entries again |
//! | `shortenings.rs` | late requests that could undo a renewal |
//! | `wakeups.rs` | waking waiters |
//! | `members.rs`, `calls.rs` | asking all members, and what to do about slow ones |
//! | `background.rs` | work for slow members after the caller has its answer |
//! | `claims.rs` | late requests that a release must not miss |
//! | `contention.rs` | when to ask one member first |

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::backend::{
    AcquireRequest, Attempt, Capabilities, LockBackend, Ownership, RenewRequest, Wakeups,
};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::holder::Holder;
use crate::key::LockKey;
use crate::owner::Owner;
use crate::timer;

mod attempt;
mod background;
mod calls;
mod claims;
mod contention;
mod holder;
mod members;
mod renewals;
mod round;
mod shortenings;
mod wakeups;

use calls::Calls;
use claims::Claims;
use contention::Contention;
use members::{Members, errors_in};
use renewals::{Answer, is_held, is_taken};
use wakeups::QuorumWakeups;

/// How long a release waits for the last answers to the attempt.
const LATE_ANSWERS: Duration = Duration::from_millis(2);

/// A lock over several independent stores: the lock belongs to the owner that a majority of them
/// names (Redlock). It works while a majority answers.
///
/// The stores can be of different kinds. They must not replicate each other, and all clients must
/// name the same ones, in the same order.
///
/// ```
/// use std::sync::Arc;
/// use lock_core::{LockBackend, LockError, Locks, Quorum};
///
/// # async fn doc(stores: [Arc<dyn LockBackend>; 3]) -> Result<(), LockError> {
/// let locks = Locks::new(Quorum::new(stores)?);
/// let guard = locks.lock("order:7").acquire().await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
///
/// # What it guarantees
///
/// A lock that `g` stores have granted survives that `g` minus a majority of them lose it. Usually
/// all have granted it: with three stores, one may lose its data. It gets the entry back at the
/// next renewal. To be safe in every case, a store that has lost its data stays out for a ttl, or
/// loses none.
///
/// A store that has not answered a request to shorten a lock may still apply it. So it does not
/// count for longer renewals of that guard, for good if there is no answer within 5 s. The lock is
/// lost if that leaves no majority.
///
/// # What it cannot do
///
/// There are no fencing tokens, because the numbers of the stores differ. So nothing stops the late
/// write of a holder that was paused. **Use one store with fencing tokens if a second holder would
/// do harm.**
///
/// There are no elections, shared locks, semaphores and tickets either, and the order of waiters is
/// not promised.
pub struct Quorum {
    members: Members,
    claims: Arc<Claims>,
    contention: Contention,
}

impl Quorum {
    /// Combines an odd number of stores, at least three.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] for another number, and if two of them are known to be the same
    /// store ([`LockBackend::address`]).
    pub fn new(stores: impl IntoIterator<Item = Arc<dyn LockBackend>>) -> Result<Self, LockError> {
        let stores: Vec<_> = stores.into_iter().collect();
        if stores.len() < 3 || stores.len().is_multiple_of(2) {
            let what = format!("quorum of {} stores", stores.len());
            return Err(LockError::invalid(what, "use an odd number, at least 3"));
        }
        let mut others = stores.as_slice();
        while let Some((store, rest)) = others.split_first() {
            let address = store.address();
            let is_same = |other: &Arc<dyn LockBackend>| {
                Arc::ptr_eq(store, other) || address.is_some() && other.address() == address
            };
            if rest.iter().any(is_same) {
                let advice = format!("{store:?} is there twice; use independent stores");
                return Err(LockError::invalid("quorum", advice));
            }
            others = rest;
        }
        Ok(Self {
            claims: Arc::default(),
            members: Members::new(stores),
            contention: Contention::new(),
        })
    }

    /// Asks these members to release. Those that fail are asked again in the background.
    async fn release_at(
        &self,
        asked: &[usize],
        key: &LockKey,
        owner: &Owner,
    ) -> Vec<Option<Answer>> {
        self.claims.release(key, owner);
        let members = asked.iter();
        let members = members.filter_map(|index| Some((*index, self.members.get(*index)?)));
        let mut calls = Calls::new();
        for (index, member) in members.clone() {
            calls.push(index, member.backend.release(key, owner));
        }
        let answers = self.members.gather(&mut calls).await;
        let failed = members.filter(|(index, _)| !matches!(answers.get(*index), Some(Some(Ok(_)))));
        let failed = failed.map(|(_, member)| Arc::clone(member)).collect();
        self.members.release_later(failed, key, owner);
        answers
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
        let mut all: Vec<_> = (0..self.members.len()).collect();
        // A member that answers the attempt after the release has begun needs a second release.
        if all.iter().all(|member| self.members.is_fast(*member))
            && let Some(ended) = self.claims.ended(key, owner)
        {
            timer::timeout(LATE_ANSWERS, ended).await;
        }
        // The one that wakes the next waiter comes last, so that this waiter finds the others free.
        if let Some(first) = self.contention.first(key) {
            all.sort_by_key(|member| *member == first);
        }
        let answers = self.release_at(&all, key, owner).await;
        let said = || answers.iter().flatten();
        let (held, errors) = (said().filter(|answer| is_held(answer)), errors_in(said()));
        let held = held.count();
        if self.members.are_too_many(errors.len()) {
            // They are asked again in the background.
            return Err(self.members.failure(&errors, true));
        }
        // The others may have had it too.
        let unknown = answers
            .iter()
            .filter(|answer| !matches!(answer, Some(Ok(_))));
        if held.saturating_add(unknown.count()) >= self.members.majority {
            return Ok(Ownership::Held);
        }
        Ok(self.absent_or_taken(key, said().any(is_taken)).await)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        Ok(self.holder(key).await?.map(|(_, holder)| holder))
    }

    /// Only what the stores can do together. Each of them has its own fencing tokens and its own
    /// wait queue. An entry that is set again would need the limit of a shared lock.
    fn capabilities(&self) -> Capabilities {
        let of_members = || {
            self.members
                .iter()
                .map(|member| member.backend.capabilities())
        };
        let with_wakeups = of_members().filter(|store| store.wakeups).count();
        Capabilities::new()
            // A release reaches a majority, and must meet a subscription there.
            .with_wakeups(with_wakeups >= self.members.majority)
            .with_any_ttl(of_members().all(|store| store.any_ttl))
            .with_survives_restart(of_members().all(|store| store.survives_restart))
            .with_resends(of_members().any(|store| store.resends))
            .with_any_runtime(of_members().all(|store| store.any_runtime))
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        if !self.capabilities().wakeups {
            return None;
        }
        Some(Arc::new(QuorumWakeups(self.members.clone())))
    }
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Quorum").field(&self.members).finish()
    }
}
