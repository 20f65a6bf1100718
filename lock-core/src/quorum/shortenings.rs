//! Tracks one member's unanswered *shortenings*: requests that can make an entry expire earlier.
//!
//! A majority is enough to shorten a lock, so the request to another member may arrive after the
//! holder has extended the lock again. The ttl of that request may even count from the time at
//! which it was sent. So until that member has responded to the shortening, its confirmation does
//! not count towards a majority for any renewal that can raise the deadline. It counts only for
//! another shortening with at most the same ttl, such as a retry.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crate::backend::{Ownership, Renew, RenewRequest};
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::mutex::lock;
use crate::types::error::BackendError;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

#[derive(Default)]
pub(super) struct Shortenings(Mutex<ByOwner>);

type ByOwner = HashMap<(LockKey, Owner), Unanswered>;

struct Unanswered {
    count: usize,
    shortest: Duration,
    /// The latest deadline that the holder can have. Afterwards this record may be removed.
    until: Deadline,
}

impl Shortenings {
    /// Runs `send`, which sends `batch` to the member. If a shortening without a response can still
    /// undo a confirmed renewal, the result of that renewal becomes an unknown outcome.
    pub(super) async fn track(
        &self,
        batch: &[RenewRequest<'_>],
        send: impl Future<Output = Vec<Result<Ownership, BackendError>>>,
    ) -> Vec<Result<Ownership, BackendError>> {
        let may_be_undone: Vec<_> = batch.iter().map(|renewal| self.begin(renewal)).collect();
        let mut answers = send.await;
        for ((renewal, answer), may_be_undone) in batch.iter().zip(&mut answers).zip(may_be_undone)
        {
            let is_unknown = answer
                .as_ref()
                .is_err_and(BackendError::may_have_been_applied);
            if renewal.how == Renew::Exactly && !is_unknown {
                self.answered(renewal);
            }
            if may_be_undone && matches!(answer, Ok(Ownership::Held)) {
                let message = "a store may still apply an earlier request to shorten the lock";
                *answer = Err(BackendError::unknown(message));
            }
        }
        answers
    }

    /// Records that `renewal` is sent. Returns whether an earlier shortening may arrive after it
    /// and undo it.
    fn begin(&self, renewal: &RenewRequest<'_>) -> bool {
        let (mut all, shortens) = (self.lock(), renewal.how == Renew::Exactly);
        if all.is_empty() && !shortens {
            return false;
        }
        let now = Moment::now();
        if shortens && all.len() == all.capacity() {
            // The records of locks that have ended are removed whenever the map would have to grow.
            all.retain(|_, open| !open.until.left(&now).is_zero());
        }
        let until = now.after(renewal.ttl);
        let open = match all.entry((renewal.key.clone(), renewal.owner.clone())) {
            Entry::Vacant(_) if !shortens => return false,
            entry => entry.or_insert(Unanswered {
                count: 0,
                shortest: renewal.ttl,
                until,
            }),
        };
        open.until = open.until.later(until);
        if shortens {
            open.count = open.count.saturating_add(1);
            open.shortest = open.shortest.min(renewal.ttl);
        }
        !shortens || open.shortest < renewal.ttl
    }

    fn answered(&self, shortening: &RenewRequest<'_>) {
        let id = (shortening.key.clone(), shortening.owner.clone());
        if let Entry::Occupied(mut open) = self.lock().entry(id) {
            open.get_mut().count = open.get().count.saturating_sub(1);
            if open.get().count == 0 {
                open.remove();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, ByOwner> {
        lock(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn locks_that_have_ended_are_forgotten() {
        let (shortenings, key) = (Shortenings::default(), LockKey::new("k").unwrap());
        for _ in 0..100 {
            let (owner, ttl) = (Owner::fresh(None).unwrap(), Duration::from_secs(1));
            shortenings.begin(&RenewRequest::new(&key, &owner, ttl, Renew::Exactly));
            tokio::time::advance(ttl).await;
        }
        assert!(shortenings.lock().len() < 10);
    }
}
