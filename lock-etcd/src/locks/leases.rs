//! etcd leases. Each entry has its own lease, and expires with it.
//!
//! Only etcd's leader knows when a lease expires. A leader that was frozen resumes where it
//! stopped: it revokes the leases that have expired by its own records, although its successor has
//! kept them alive. So a lease is kept alive only in the Raft *term* of the leader that granted it,
//! and a later request must confirm that the term has not changed.
//!
//! We never revoke a lease, because a late copy of that request could delete an entry. A lease
//! without a key expires, or is reused by the next attempt. Unlike granting a new lease, keeping
//! one alive needs no disk write.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use lock_core::backend::kit::lock;
use lock_core::backend::{BackendError, Moment};

use crate::client::messages::{LeaseGrant, LeaseTimeToLive};
use crate::client::{Client, Effect};

const MAX_SPARES: usize = 256;

/// The longest lease that etcd grants, in seconds.
const LONGEST_TTL: i64 = 9_000_000_000;

/// A ttl in whole seconds, rounded up.
pub(super) fn seconds(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
}

#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    /// The unused leases, newest last.
    spares: Mutex<VecDeque<Spare>>,
}

/// A lease without a key.
#[derive(Debug)]
struct Spare {
    id: i64,
    ttl: i64,
    term: u64,
    since: Moment,
}

impl Leases {
    pub(super) fn new(client: Client) -> Self {
        let spares = Mutex::default();
        Self { client, spares }
    }

    pub(super) async fn grant(&self, ttl: i64) -> Result<i64, BackendError> {
        Ok(self.client.call(LeaseGrant { ttl }, Effect::None).await?.id)
    }

    /// A lease without a key, which lasts `ttl` seconds from now, and whether it is a spare. For a
    /// spare, the caller must confirm that `term` is still the current term.
    pub(super) async fn reuse_or_grant(
        &self,
        ttl: i64,
        term: u64,
    ) -> Result<(i64, bool), BackendError> {
        if let Some(id) = self.take_spare(ttl, term)
            && self.keep_alive(id, ttl, Effect::None).await?
        {
            return Ok((id, true));
        }
        Ok((self.grant(ttl).await?, false))
    }

    /// Keeps a lease for reuse. It must have no key, and every request that refers to it must have
    /// received its response.
    pub(super) fn put_back(&self, id: i64, ttl: i64, term: u64) {
        let (since, mut spares) = (Moment::now(), self.spares());
        if spares.len() == MAX_SPARES {
            spares.pop_front();
        }
        spares.push_back(Spare {
            id,
            ttl,
            term,
            since,
        });
    }

    /// Takes a spare only if it is recent. An older one may have expired, and etcd takes up to half
    /// a second to report that.
    fn take_spare(&self, ttl: i64, term: u64) -> Option<i64> {
        let mut spares = self.spares();
        let index = spares
            .iter()
            .rposition(|it| (it.ttl, it.term) == (ttl, term))?;
        let spare = spares.remove(index)?;
        let is_fresh = spare.since.elapsed().saturating_mul(2).as_secs() < ttl.unsigned_abs();
        is_fresh.then_some(spare.id)
    }

    fn spares(&self) -> MutexGuard<'_, VecDeque<Spare>> {
        lock(&self.spares)
    }

    /// Resets a lease to its full `ttl`. Returns whether it still exists.
    pub(super) async fn keep_alive(
        &self,
        id: i64,
        ttl: i64,
        effect: Effect,
    ) -> Result<bool, BackendError> {
        let left = self.client.keep_alive(id, effect).await?.ttl;
        // `etcd grpc-proxy` responds with the remaining time if its own request has failed.
        if (1..ttl).contains(&left) {
            return Err(BackendError::unknown(
                "the etcd proxy did not renew the lease",
            ));
        }
        Ok(left > 0)
    }

    /// The remaining seconds, rounded down. Negative if the lease has expired.
    pub(super) async fn remaining(&self, id: i64) -> Result<i64, BackendError> {
        let lease = self
            .client
            .call(LeaseTimeToLive { id, keys: false }, Effect::None);
        match lease.await?.ttl {
            // A leader that has just stepped down reports that leases never expire.
            ttl if ttl > LONGEST_TTL => {
                Err(BackendError::transient("etcd is electing a new leader"))
            }
            ttl => Ok(ttl),
        }
    }
}
