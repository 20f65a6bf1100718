//! Wakes a quorum's waiters through the wake-ups of its members.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::calls::Calls;
use super::gate::Gate;
use super::group::Group;
use crate::backend::{Place, Wakeup, Wakeups};
use crate::runtime::clock::{Deadline, Moment};
use crate::types::error::BackendError;
use crate::types::key::LockKey;

/// A waiter subscribes at one member. After this time without a wake-up, it subscribes at the other
/// members too.
const SILENCE: Duration = Duration::from_millis(100);

/// How long a wake-up is delayed if it does not come from the waiter's first subscription. A
/// release reaches all members at nearly the same time, so the delay merges their wake-ups into one
/// attempt.
const OTHERS_DELAY: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct QuorumWakeups(pub(super) Group);

/// The subscriptions of one waiter. Each subscription costs a message for each release, and many
/// processes may wait. So the waiter subscribes at only one member, unless that member sends no
/// wake-up.
struct QuorumWakeup {
    members: Group,
    key: LockKey,
    /// The first subscription lasts for the whole wait. The others end when the first one delivers
    /// a wake-up.
    subscriptions: Vec<Subscription>,
    listens_to_all: bool,
    /// When a delayed wake-up reaches the waiter: see [`OTHERS_DELAY`].
    resumes: Option<Deadline>,
}

/// The index of a member, and the waiter's subscription at that member.
type Subscription = (usize, Box<dyn Wakeup>);

impl Group {
    /// The wake-ups of the members that have them, healthy members first.
    fn wakeups(&self) -> Vec<(usize, Arc<dyn Wakeups>)> {
        let wakeups = self.iter().map(|member| member.backend.wakeups());
        let wakeups = wakeups.enumerate();
        let mut wakeups: Vec<_> = wakeups
            .filter_map(|(member, wakeups)| Some((member, wakeups?)))
            .collect();
        wakeups.sort_by_key(|(member, _)| !self.is_healthy(*member));
        wakeups
    }
}

#[async_trait]
impl Wakeups for QuorumWakeups {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        // A waiter in the queue of its gate subscribes only there, so that it is woken in its turn
        // and not with all other waiters.
        if let Some((wakeups, place)) = self.queue_of(place) {
            return wakeups.subscribe(key, Some(&place)).await;
        }
        let wakeups = self.0.wakeups();
        let (mut others, mut calls, mut errors) = (wakeups.iter(), Calls::new(), Vec::new());
        loop {
            let answer = if let Some((member, wakeups)) = others.next() {
                calls.push(*member, wakeups.subscribe(key, None));
                calls.next_within(self.0.patience()).await
            } else if calls.is_empty() {
                return Err(self.0.failure(&errors, false));
            } else {
                Some(calls.next().await)
            };
            match answer {
                Some((member, Ok(wakeup))) => {
                    return Ok(Box::new(QuorumWakeup {
                        members: self.0.clone(),
                        key: key.clone(),
                        subscriptions: vec![(member, wakeup)],
                        listens_to_all: false,
                        resumes: None,
                    }));
                }
                Some((_, Err(error))) => errors.push(error),
                None => {}
            }
        }
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        match self.queue_of(Some(place)) {
            Some((wakeups, place)) => wakeups.leave(key, &place).await,
            None => Ok(()),
        }
    }
}

impl QuorumWakeups {
    /// The wake-ups of the gate that `place` names, and the waiter's place in that member's queue.
    fn queue_of(&self, place: Option<&Place>) -> Option<(Arc<dyn Wakeups>, Place)> {
        let Gate { member, place } = Gate::parse(place?)?;
        let wakeups = self.0.get(member)?.backend.wakeups()?;
        Some((wakeups, place?))
    }
}

impl QuorumWakeup {
    /// Subscribes to the other members, except for those that do not respond in time.
    async fn listen_to_all(&mut self) {
        let wakeups = self.members.wakeups();
        let mut calls = Calls::new();
        for (member, wakeups) in &wakeups {
            if self.subscriptions.iter().all(|(known, _)| known != member) {
                calls.push(*member, wakeups.subscribe(&self.key, None));
            }
        }
        while !calls.is_empty()
            && let Some((member, answer)) = calls.next_within(self.members.patience()).await
        {
            let subscription = answer.ok().map(|wakeup| (member, wakeup));
            self.subscriptions.extend(subscription);
        }
        self.listens_to_all = true;
    }
}

#[async_trait]
impl Wakeup for QuorumWakeup {
    async fn notified(&mut self) {
        let first = self.subscriptions.first().map(|(member, _)| *member);
        loop {
            let left = self.resumes.map(|resumes| resumes.left(&Moment::now()));
            if left == Some(Duration::ZERO) {
                break;
            }
            let mut calls = Calls::new();
            for (member, wakeup) in &mut self.subscriptions {
                calls.push(*member, wakeup.notified());
            }
            let woken = match left {
                None if self.listens_to_all => Some(calls.next().await),
                _ => calls.next_within(left.unwrap_or(SILENCE)).await,
            };
            drop(calls);
            match woken {
                Some((member, ())) if Some(member) == first => {
                    self.subscriptions.truncate(1);
                    self.listens_to_all = false;
                    break;
                }
                Some(_) => {
                    // Stored in `self`, so that the wake-up is not lost if the caller drops this
                    // future during the delay.
                    let resumes = || Moment::now().after(OTHERS_DELAY);
                    self.resumes.get_or_insert_with(resumes);
                }
                None if left.is_none() => self.listen_to_all().await,
                None => {}
            }
        }
        self.resumes = None;
    }
}

impl fmt::Debug for QuorumWakeup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subscriptions = self.subscriptions.iter().map(|(_, wakeup)| wakeup);
        f.debug_list().entries(subscriptions).finish()
    }
}
