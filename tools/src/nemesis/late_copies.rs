//! A late copy of each kind of request, at the moment at which it does the most harm.
//!
//! The processes of a storm are never idle, and their late copies seldom meet such a moment. So
//! each kind of request gets a client and a lock of its own here:
//!
//! 1. The client sends the request, immediately or after an idle time. The proxies keep it.
//! 2. The client makes sure that it holds the lock for a long time.
//! 3. The proxies deliver the copies, and a rival tries to take the lock.
//!
//! The history shows whether both held it.

use std::time::Duration;

use fastrand::Rng;
use fencelock::backend::Capabilities;
use fencelock::{DistributedLock, LockError, LockGuard, Locks, RenewalPolicy};
use futures_util::future::try_join_all;
use lock_testkit::tcp_proxy::LateCopy;
use lock_testkit::{Held, History};
use tokio::time::sleep;

use super::broken::Broken;
use super::links::{Bait, LABEL, Links, deliver};
use super::servers::Servers;
use crate::{Result, connect};

/// The ttl of all locks. They are not renewed, so that their clients can be idle.
const LONG: Duration = Duration::from_secs(40);

/// The time that a shortened or kept lock has left.
const SHORT: Duration = Duration::from_secs(2);

/// After this time, a client may expect that the server has closed its connection.
const IDLE: Duration = Duration::from_secs(6);

/// The time limit of an attempt that a split vote delays.
const ANSWER: Duration = Duration::from_secs(10);

/// The delay between a member's grant and the client's release, during which a proxy is told to
/// keep the release.
const DELAY: Duration = Duration::from_millis(100);

/// How long the proxies wait for more data after a call has returned. A quorum does not wait for
/// its last members, and a client may send in the background.
const STRAGGLERS: Duration = Duration::from_millis(500);

/// The interval for polling a lock, and the maximum number of polls.
const LOOKS: (Duration, u32) = (Duration::from_millis(20), 500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Attempt,
    Release,
    Extension,
    Shortening,
    Keep,
    HandOver,
    /// The release with which a client of a quorum gives back its part of a split vote.
    GiveBack,
}

/// What all clients share.
pub(super) struct LateCopies<'a> {
    pub(super) servers: &'a Servers,
    pub(super) capabilities: Capabilities,
    pub(super) prefix: &'a str,
    /// A client without proxies of its own.
    pub(super) rival: &'a Locks,
    /// The members of a quorum, each alone.
    pub(super) members: &'a [Locks],
    pub(super) history: &'a History,
    pub(super) broken: Option<Broken>,
}

/// One client behind proxies, and its lock.
struct Client<'a> {
    shared: &'a LateCopies<'a>,
    links: Links,
    locks: Locks,
    lock: DistributedLock,
    name: String,
}

/// A held lock, and its record.
type Holding = (LockGuard, Held);

impl LateCopies<'_> {
    /// Runs all clients concurrently. Returns the number of copies that were delivered.
    pub(super) async fn run(&self, seed: u64) -> Result<usize> {
        let mut requests = vec![Request::Attempt, Request::Release];
        if self.capabilities.any_ttl {
            requests.extend([Request::Extension, Request::Shortening, Request::Keep]);
        }
        requests.extend(self.capabilities.hand_over.then_some(Request::HandOver));
        requests.extend((!self.members.is_empty()).then_some(Request::GiveBack));
        let (mut rng, mut clients) = (Rng::with_seed(seed), Vec::new());
        for request in requests {
            let mut baits = [Bait::AnyData, Bait::Owner];
            rng.shuffle(&mut baits);
            for (idle, bait) in [Duration::ZERO, IDLE].into_iter().zip(baits) {
                let name = format!("late:{request:?}:{}s", idle.as_secs());
                let client = self.connect(rng.usize(..4), name);
                clients.push(async move { client.await?.run(request, idle, bait).await });
            }
        }
        Ok(try_join_all(clients).await?.into_iter().sum())
    }

    async fn connect(&self, number: usize, name: String) -> Result<Client<'_>> {
        let links = Links::start(&self.servers.urls(number))?;
        let locks = connect(&links.urls).await?.locks();
        let locks = locks.with_prefix(self.prefix).with_label(LABEL);
        let locks = locks.with_ttl(LONG).with_renewal(RenewalPolicy::never());
        let locks = locks.with_op_timeout(ANSWER);
        Ok(Client {
            shared: self,
            lock: locks.lock(&name).with_wait(LONG.saturating_mul(2)),
            links,
            locks,
            name,
        })
    }
}

impl Client<'_> {
    async fn run(self, request: Request, idle: Duration, bait: Bait) -> Result<usize> {
        self.warm_up().await?;
        let (holding, copies) = if request == Request::GiveBack {
            sleep(idle).await;
            self.take_after_split_vote().await?
        } else {
            let holding = match request {
                Request::Attempt => None,
                _ => Some(self.take(&self.lock).await?),
            };
            sleep(idle).await;
            let mut copies = self.links.keep_next(None, bait);
            let holding = self.send(request, holding, idle).await;
            sleep(STRAGGLERS).await;
            copies.retain(LateCopy::is_kept);
            // After a failed request, the entry of an earlier owner may stay until it expires.
            let briefly = self.lock.clone().with_wait(SHORT.saturating_mul(2));
            match holding {
                Some(holding) => (Some(holding), copies),
                None => (self.take(&briefly).await.ok(), copies),
            }
        };
        let delivered = deliver(copies).await;
        self.let_rival_try().await;
        if let Some((guard, hold)) = holding {
            hold.released();
            drop(guard.release().await);
        }
        self.locks.shutdown().await;
        Ok(delivered)
    }

    /// A late copy may have an effect only if its script or statement was used before.
    async fn warm_up(&self) -> Result<(), LockError> {
        let guard = self.lock.acquire().await?;
        drop(guard.extend(SHORT).await);
        drop(guard.release().await);
        Ok(())
    }

    async fn take(&self, lock: &DistributedLock) -> Result<Holding, LockError> {
        self.record(lock.acquire()).await
    }

    async fn record(
        &self,
        grant: impl Future<Output = Result<LockGuard, LockError>>,
    ) -> Result<Holding, LockError> {
        let attempt = self.shared.history.attempt(&self.name, "client");
        let guard = grant.await?;
        let hold = attempt.granted(&guard);
        Ok((guard, hold))
    }

    /// Sends the request, which may fail. Returns the lock if the client holds it afterwards.
    async fn send(
        &self,
        request: Request,
        holding: Option<Holding>,
        idle: Duration,
    ) -> Option<Holding> {
        let Some((guard, hold)) = holding else {
            return self.record(self.lock.try_acquire()).await.ok();
        };
        match request {
            Request::Shortening if self.shared.broken == Some(Broken::Shortening) => {
                drop(guard.renew_for(SHORT).await);
                Some((guard, hold))
            }
            Request::Extension | Request::Shortening => {
                if request == Request::Shortening {
                    hold.shortening(SHORT);
                    drop(guard.renew_for(SHORT).await);
                }
                drop(guard.extend(LONG).await);
                hold.renewed(&guard);
                Some((guard, hold))
            }
            Request::Keep => {
                hold.released();
                drop(guard.keep_for(idle.saturating_add(SHORT)).await);
                None
            }
            Request::HandOver => {
                hold.released();
                let ticket = guard.into_ticket().await.ok()?;
                self.record(self.locks.resume(&ticket)).await.ok()
            }
            Request::Attempt | Request::Release | Request::GiveBack => {
                hold.released();
                drop(guard.release().await);
                None
            }
        }
    }

    /// Other clients hold the lock on all members but the last, so the client releases its grant
    /// there. Then the client acquires the smallest majority that includes the last member.
    async fn take_after_split_vote(&self) -> Result<(Option<Holding>, Vec<LateCopy>)> {
        let (last, others) = self.shared.members.split_last().ok_or("no quorum")?;
        let mut strangers = Vec::new();
        for member in others {
            let lock = member.lock(&self.name).with_wait(LONG.saturating_mul(2));
            strangers.push(lock.acquire().await?);
        }
        let last_url = Some(others.len());
        let set_delay = |delay| {
            let proxies = self.links.proxies(last_url);
            proxies.for_each(|proxy| proxy.set_delay(delay));
        };
        set_delay(DELAY);
        let split = async {
            let at_last = last.lock(&self.name);
            look_until(async || matches!(at_last.status().await, Ok(Some(_)))).await;
            let mut copies = self.links.keep_next(last_url, Bait::Owner);
            look_until(async || copies.iter().any(LateCopy::is_kept)).await;
            copies.retain(LateCopy::is_kept);
            set_delay(Duration::ZERO);
            for stranger in strangers.drain(..others.len() / 2) {
                drop(stranger.release().await);
            }
            copies
        };
        let (holding, copies) = tokio::join!(self.take(&self.lock), split);
        for stranger in strangers {
            drop(stranger.release().await);
        }
        Ok((Some(holding?), copies))
    }

    /// The rival tries until it has got the lock, or has seen an entry that was not shortened.
    async fn let_rival_try(&self) {
        let lock = self.shared.rival.lock(&self.name);
        look_until(async || {
            let attempt = self.shared.history.attempt(&self.name, "rival");
            match lock.try_acquire().await {
                Ok(guard) => {
                    attempt.granted(&guard).released();
                    drop(guard.release().await);
                    true
                }
                Err(error) => {
                    let left = error.holder().and_then(|holder| holder.remaining);
                    left.is_some_and(|left| left > SHORT.saturating_mul(2))
                }
            }
        })
        .await;
    }
}

/// Returns when `is_done` says so, or after the last of the [`LOOKS`].
async fn look_until(mut is_done: impl AsyncFnMut() -> bool) {
    let (pause, looks) = LOOKS;
    for _ in 0..looks {
        if is_done().await {
            return;
        }
        sleep(pause).await;
    }
}
