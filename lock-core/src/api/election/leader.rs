//! Finding the leader of an election, without being a candidate.

use std::time::Duration;

use super::Election;
use crate::engine::client::{ReadTimeout, RejectionTimer, needs_permit};
use crate::policy::ResolvedOptions;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::error::LockError;
use crate::types::fencing::FencingToken;
use crate::types::holder::Holder;

impl Election {
    /// Returns the current leader, even if it uses another library. Takes at most one operation
    /// timeout.
    ///
    /// The result can be stale when it arrives, and a dead leader is reported until its ttl
    /// expires. Only a leader's own [`Term`](crate::Term) says that it may work.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// if let Some(leader) = locks.election("scheduler").leader().await? {
    ///     println!("forwarding the request to {:?}", leader.label);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`DistributedLock::status`](crate::DistributedLock::status).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn leader(&self) -> Result<Option<CurrentLeader>, LockError> {
        let holder = self
            .lock
            .status()
            .await?
            .filter(|it| it.blocker().is_none());
        Ok(holder.map(|holder| CurrentLeader {
            term: holder.own_token(),
            label: holder.label,
        }))
    }

    /// Observes the leader, without being a candidate.
    ///
    /// ```no_run
    /// # use lock_core::{Locks, LockError};
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let mut leader = locks.election("scheduler").watch();
    /// loop {
    ///     match leader.changed().await? {
    ///         Some(leader) => println!("{:?} leads in term {}", leader.label, leader.term),
    ///         None => println!("there is no leader"),
    ///     }
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn watch(&self) -> LeaderWatch {
        LeaderWatch {
            election: self.clone(),
            has_reported: false,
            last: None,
        }
    }
}

/// The holder of an election's lock. Returned by [`Election::leader`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CurrentLeader {
    /// The label of the leader, if it has one.
    pub label: Option<String>,
    /// The number of its term. `None` for another library's leader, and on a store without fencing
    /// tokens.
    pub term: Option<FencingToken>,
}

/// A leader, as others see it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The label of the leader, if it has one.
    pub label: Option<String>,
    /// The number of its term: see [`Term::token`](crate::Term::token).
    pub term: FencingToken,
}

impl Leader {
    /// Returns `None` for a holder without a token, which is not a candidate.
    fn new(holder: Holder) -> Option<Self> {
        Some(Self {
            label: holder.label,
            term: holder.fencing?,
        })
    }
}

/// Observes the leader of an election. Created by [`Election::watch`].
///
/// ```
/// # use lock_core::{LockError, Locks};
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// # let _leader = locks.election("scheduler").spawn();
/// let mut watch = locks.election("scheduler").watch();
/// if let Some(leader) = watch.changed().await? {
///     println!("{:?} leads in term {}", leader.label, leader.term);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct LeaderWatch {
    election: Election,
    /// Whether `changed` has returned a result. `last` has no meaning before that.
    has_reported: bool,
    last: Option<Leader>,
}

impl LeaderWatch {
    /// Waits until there is another leader, a new term, or no leader any more. The first call
    /// returns the current state immediately.
    ///
    /// It polls the store every second, unless [`with_recheck`](crate::LockOptions::with_recheck)
    /// sets another interval, so it can miss a short term. A dead leader is reported until its ttl
    /// expires. While the store does not respond, the call waits.
    ///
    /// # Errors
    ///
    /// As for [`Election::run`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect: the next call returns the change.
    ///
    /// ```no_run
    /// # use lock_core::{LockError, Locks};
    /// # async fn doc(locks: Locks) -> Result<(), LockError> {
    /// let mut watch = locks.election("scheduler").watch();
    /// while watch.changed().await?.is_none() {
    ///     println!("waiting for a leader");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn changed(&mut self) -> Result<Option<Leader>, LockError> {
        self.election.check()?;
        let lock = &self.election.lock;
        let mut outage = lock.store().outages.retrying();
        let mut rejections = RejectionTimer::default();
        let (timeouts, mut is_slow) = (ResolvedOptions::new(lock.options())?.timeouts(), false);
        loop {
            let start = Moment::now();
            let time_to_spare = if is_slow {
                Duration::MAX
            } else {
                Duration::ZERO
            };
            let answer = lock.inspect(ReadTimeout::Adaptive, time_to_spare).await;
            is_slow = needs_permit(start.elapsed(), timeouts);
            match answer {
                Ok(holder) => {
                    rejections = RejectionTimer::default();
                    outage.answered();
                    let leader = holder.and_then(Leader::new);
                    if !self.has_reported || self.last != leader {
                        self.has_reported = true;
                        self.last.clone_from(&leader);
                        return Ok(leader);
                    }
                }
                Err(error) => {
                    let Some(backoff) = rejections.pause_after(&error, self.has_reported) else {
                        return Err(error);
                    };
                    outage.failed(&error, lock.keys_in_logs());
                    timer::sleep(backoff).await;
                }
            }
            self.election.pause().await;
        }
    }
}
