//! The leases that keep the keys of this backend's waiters alive.
//!
//! Waiters for different locks share a lease, and the attempts of any of them keep it alive. So a
//! waiter that is late on a busy machine keeps its key. With a lease each, every late waiter would
//! write twice, and delay the others even more. A key is named after its lease, so two waiters for
//! one lock need two leases.
//!
//! A shared lease also keeps keys that no waiter wants any more: those left by a waiter that is not
//! polled, by a failed request to leave, or by a late copy. They would block their queues. So
//! whenever such a lease is kept alive, it is *swept*: each key without a waiter is deleted.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join;
use lock_core::backend::kit::lock;
use lock_core::backend::{BackendError, Moment};
use tokio::sync::OnceCell;

use super::holders::AT_ONCE;
use crate::client::messages::{LeaseGrant, LeaseTimeToLive, Txn};
use crate::client::{Client, Effect, Keys};
use crate::layout::Directory;
use crate::line::Position;

/// The maximum number of keep-alives, and of sweeps, for a lease per ttl.
const KEEP_ALIVES: u32 = 10;
const SWEEPS: u32 = 3;

/// A sleeping waiter keeps its key for this many times its `max_silence`. An idle lease is
/// forgotten after this many ttls.
const PATIENCE: u32 = 10;

pub(crate) struct Waiters {
    client: Client,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    leases: Vec<Lease>,
    /// The waiters with a subscription, and their last wake-up.
    subscribed: HashMap<u64, Option<Moment>>,
}

struct Lease {
    /// Waiters that join concurrently wait for the same grant.
    id: Arc<OnceCell<i64>>,
    ttl: Duration,
    kept_alive: Moment,
    /// `None` as long as only one waiter has used the lease, which then expires when that waiter is
    /// gone.
    swept: Option<Moment>,
    waiters: HashMap<u64, Queued>,
    /// The directories of `waiters`.
    locks: HashSet<Vec<u8>>,
}

struct Queued {
    directory: Directory,
    /// The start of its last attempt that has found the lock busy.
    seen: Moment,
    max_silence: Duration,
    position: Option<Position>,
}

impl Waiters {
    pub(super) fn new(client: Client) -> Self {
        let state = Mutex::default();
        Self { client, state }
    }

    /// Gives the waiter a lease with this `ttl` in seconds, but not the lease `old`.
    pub(super) async fn enter(
        &self,
        directory: &Directory,
        waiter: u64,
        ttl: i64,
        old: Option<i64>,
    ) -> Result<i64, BackendError> {
        // The loop repeats only after a lease has expired, and a new one needs no keep-alive.
        loop {
            let cell = self.state().enter(directory, waiter, ttl, old);
            let was_granted = cell.initialized();
            let grant = async || Ok(self.client.call(LeaseGrant { ttl }, Effect::None).await?.id);
            let lease = *cell.get_or_try_init::<BackendError, _, _>(grant).await?;
            if !was_granted || self.keep_alive(lease).await? {
                return Ok(lease);
            }
        }
    }

    /// Keeps the waiter's key, after an attempt that has begun at `seen`. Returns `false` if the
    /// waiter has lost the key's `lease`.
    pub(super) async fn stay(
        &self,
        waiter: u64,
        lease: i64,
        seen: Moment,
        max_silence: Duration,
    ) -> Result<bool, BackendError> {
        match self
            .state()
            .lease(lease)
            .and_then(|it| it.waiters.get_mut(&waiter))
        {
            Some(queued) => (queued.seen, queued.max_silence) = (seen, max_silence),
            None => return Ok(false),
        }
        self.keep_alive(lease).await
    }

    /// Forgets the waiter. If its key is still there, a sweep or the lease's expiry deletes it.
    pub(super) fn remove(&self, waiter: u64) {
        self.state().remove(waiter);
    }

    /// The waiter's position at the last read.
    pub(crate) fn position(&self, waiter: u64) -> Option<Position> {
        self.state().queued(waiter)?.position.clone()
    }

    pub(crate) fn set_position(&self, waiter: u64, position: Option<Position>) {
        if let Some(queued) = self.state().queued(waiter) {
            queued.position = position;
        }
    }

    /// Until [`unsubscribe`](Self::unsubscribe), the waiter counts as asleep between its attempts.
    pub(crate) fn subscribe(&self, waiter: u64, woken: Option<Moment>) {
        self.state().subscribed.insert(waiter, woken);
    }

    pub(crate) fn unsubscribe(&self, waiter: u64) {
        self.state().subscribed.remove(&waiter);
    }

    /// Records that it may be the waiter's turn. From then on, it delays others if it makes no
    /// attempt.
    pub(crate) fn wake(&self, waiter: u64) {
        if let Some(woken) = self.state().subscribed.get_mut(&waiter) {
            *woken = Some(Moment::now());
        }
    }

    /// Returns whether the lease still exists.
    async fn keep_alive(&self, id: i64) -> Result<bool, BackendError> {
        let must_sweep = {
            let mut state = self.state();
            let Some(lease) = state.lease(id) else {
                return Ok(false);
            };
            if !is_due(&mut lease.kept_alive, lease.ttl, KEEP_ALIVES) {
                return Ok(true);
            }
            let (ttl, swept) = (lease.ttl, lease.swept.as_mut());
            swept.is_some_and(|swept| is_due(swept, ttl, SWEEPS))
        };
        let sweep = async {
            if must_sweep {
                // If this sweep fails, the next one does its work.
                let _ = self.sweep(id).await;
            }
        };
        let is_alive = join(self.client.keep_alive(id, Effect::None), sweep)
            .await
            .0?
            .ttl
            > 0;
        if !is_alive {
            self.state().leases.retain(|it| it.id.get() != Some(&id));
        }
        Ok(is_alive)
    }

    async fn sweep(&self, id: i64) -> Result<(), BackendError> {
        let list = self
            .client
            .call(LeaseTimeToLive { id, keys: true }, Effect::None);
        let mut lease = list.await?;
        let wanted = self.state().wanted_keys(id);
        lease.keys.retain(|key| !wanted.contains(key));
        let revision = lease.header.map_or(0, |header| header.revision);
        for keys in lease.keys.chunks(AT_ONCE) {
            let keys = keys.iter().map(|key| Keys::one(key));
            let deletion = Txn {
                // A newer key belongs to a waiter that joined after the keys were listed.
                compare: keys
                    .clone()
                    .map(|it| it.are_not_newer_than(revision))
                    .collect(),
                success: keys.map(|it| it.delete()).collect(),
                ..Txn::default()
            };
            self.client.call(deletion, Effect::None).await?;
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// Whether a task that runs `times` times per `ttl` is due. If so, sets `last` to now.
fn is_due(last: &mut Moment, ttl: Duration, times: u32) -> bool {
    let is_due = last.elapsed().saturating_mul(times) >= ttl;
    if is_due {
        *last = Moment::now();
    }
    is_due
}

impl State {
    fn enter(
        &mut self,
        directory: &Directory,
        waiter: u64,
        ttl: i64,
        old: Option<i64>,
    ) -> Arc<OnceCell<i64>> {
        let (ttl, now) = (Duration::from_secs(ttl.unsigned_abs()), Moment::now());
        self.remove(waiter);
        self.leases
            .retain(|it| it.kept_alive.until(&now) < it.ttl.saturating_mul(PATIENCE));
        let queued = Queued {
            directory: directory.clone(),
            seen: now,
            max_silence: ttl,
            position: None,
        };
        // An older lease may have expired, and etcd takes up to half a second to report that.
        let fits = |it: &&mut Lease| {
            it.ttl == ttl
                && it.kept_alive.until(&now).saturating_mul(2) < ttl
                && !it.locks.contains(directory.as_bytes())
                && old.is_none_or(|old| it.id.get() != Some(&old))
        };
        if let Some(lease) = self.leases.iter_mut().find(fits) {
            lease.swept.get_or_insert(now);
            lease.locks.insert(directory.as_bytes().to_vec());
            lease.waiters.insert(waiter, queued);
            return Arc::clone(&lease.id);
        }
        let id = Arc::default();
        self.leases.push(Lease {
            id: Arc::clone(&id),
            ttl,
            kept_alive: now,
            swept: None,
            waiters: [(waiter, queued)].into(),
            locks: [directory.as_bytes().to_vec()].into(),
        });
        id
    }

    fn remove(&mut self, waiter: u64) {
        for lease in &mut self.leases {
            if let Some(queued) = lease.waiters.remove(&waiter) {
                lease.locks.remove(queued.directory.as_bytes());
            }
        }
    }

    fn lease(&mut self, id: i64) -> Option<&mut Lease> {
        self.leases.iter_mut().find(|it| it.id.get() == Some(&id))
    }

    fn queued(&mut self, waiter: u64) -> Option<&mut Queued> {
        let mut leases = self.leases.iter_mut();
        leases.find_map(|lease| lease.waiters.get_mut(&waiter))
    }

    /// Forgets the waiters of this lease that have made no attempt for too long. Returns the
    /// others' keys.
    fn wanted_keys(&mut self, id: i64) -> HashSet<Vec<u8>> {
        let (Self { leases, subscribed }, now) = (self, Moment::now());
        let Some(lease) = leases.iter_mut().find(|it| it.id.get() == Some(&id)) else {
            return HashSet::new();
        };
        lease.waiters.retain(|waiter, queued| {
            let (silence, seen) = (queued.max_silence, queued.seen);
            let stays = match subscribed.get(waiter) {
                _ if seen.until(&now) < silence => true,
                _ if seen.until(&now) >= silence.saturating_mul(PATIENCE) => false,
                // Its turn may have come since its last attempt.
                Some(Some(woken)) if woken.until(&seen).is_zero() => woken.until(&now) < silence,
                asleep => asleep.is_some(),
            };
            if !stays {
                lease.locks.remove(queued.directory.as_bytes());
            }
            stays
        });
        let waiters = lease.waiters.values();
        waiters
            .flat_map(|it| it.directory.waiter_keys(id))
            .collect()
    }
}

impl std::fmt::Debug for Waiters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiters").finish_non_exhaustive()
    }
}
