//! The leases of etcd. Each entry has its own, and ends with it.
//!
//! No lease is revoked: a late copy of that request could end an entry. A lease without a key ends
//! by itself, or serves the next attempt. Keeping it alive needs no disk, unlike a new one.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::{BackendError, Moment};

use crate::client::messages::{LeaseGrant, LeaseKeepAlive, LeaseTimeToLive};
use crate::client::{Client, Effect};

const MAX_SPARES: usize = 256;

/// etcd grants no longer lease, in seconds.
const LONGEST_TTL: i64 = 9_000_000_000;

/// A ttl in the unit of etcd.
pub(super) fn seconds(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
}

#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    /// The newest last.
    spares: Mutex<VecDeque<Spare>>,
}

/// A lease without a key.
#[derive(Debug)]
struct Spare {
    id: i64,
    ttl: i64,
    since: Moment,
}

impl Leases {
    pub(super) fn new(client: Client) -> Self {
        let spares = Mutex::default();
        Self { client, spares }
    }

    /// A lease without a key, which lasts `ttl` seconds from now. As for
    /// [`keep_alive`](Self::keep_alive), the caller has read before.
    pub(super) async fn get(&self, ttl: i64) -> Result<i64, BackendError> {
        if let Some(id) = self.take_spare(ttl)
            && self.keep_alive(&[id], Effect::None).await? == [true]
        {
            return Ok(id);
        }
        Ok(self.client.call(LeaseGrant { ttl }, Effect::None).await?.id)
    }

    /// Keeps a lease that has no key, and that no unanswered request names.
    pub(super) fn put_back(&self, id: i64, ttl: i64) {
        let (since, mut spares) = (Moment::now(), self.spares());
        if spares.len() == MAX_SPARES {
            spares.pop_front();
        }
        spares.push_back(Spare { id, ttl, since });
    }

    /// An older spare may have ended, and etcd takes up to half a second to say so.
    fn take_spare(&self, ttl: i64) -> Option<i64> {
        let mut spares = self.spares();
        let index = spares.iter().rposition(|spare| spare.ttl == ttl)?;
        let spare = spares.remove(index)?;
        let is_fresh = spare.since.elapsed().saturating_mul(2).as_secs() < ttl.unsigned_abs();
        is_fresh.then_some(spare.id)
    }

    fn spares(&self) -> MutexGuard<'_, VecDeque<Spare>> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives each lease its whole ttl again. Returns whether each one still exists.
    ///
    /// **Warning:** a former leader can confirm this without the cluster. So the caller must read
    /// first, which needs a majority. A leader that is elected after that read gives each lease its
    /// whole ttl anyway. A new connection has read while it was opened.
    pub(super) async fn keep_alive(
        &self,
        ids: &[i64],
        effect: Effect,
    ) -> Result<Vec<bool>, BackendError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let requests = ids.iter().map(|&id| LeaseKeepAlive { id }).collect();
        let leases = self.client.call_each(requests, effect).await?;
        Ok(leases.iter().map(|lease| lease.ttl > 0).collect())
    }

    /// The remaining seconds, rounded down. Negative if the lease has ended.
    pub(super) async fn remaining(&self, id: i64) -> Result<i64, BackendError> {
        let lease = self.client.call(LeaseTimeToLive { id }, Effect::None);
        match lease.await?.ttl {
            // A leader that has just stepped down answers that no lease ends.
            ttl if ttl > LONGEST_TTL => Err(BackendError::transient("etcd changes its leader")),
            ttl => Ok(ttl),
        }
    }
}
