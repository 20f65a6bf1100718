//! The check that one URL leads to one store, and not to several independent servers.
//!
//! New clients try to acquire one lock, one after another, and each grant stays held. Every attempt
//! sees one entry: its own, or that of the holder. Each entry has a unique label.
//!
//! Invariant: on one store, an entry that another has replaced never returns. A failover can lose
//! an entry, so a second grant proves nothing. But if a later attempt sees the first entry again,
//! two servers grant the lock independently. Shards do not matter, because there is only one key.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use lock_core::backend::force::{Finding, Verdict};
use lock_core::{BackendError, LockBackend, LockError, LockGuard, LockKey, Locks, Moment};

use super::check::{NAME, OP_TIMEOUT, TTL};

/// If each client reaches one of two servers at random, this many miss that in 1 of 2,000 checks.
const CLIENTS: usize = 16;

/// An entry, another one, and the first one again.
const MIN_RESPONSES: usize = 3;

/// Returns a finding only for a problem. `open` creates a client that has no connection yet.
pub(super) async fn check(
    key: &LockKey,
    open: impl Fn() -> Result<Arc<dyn LockBackend>, BackendError>,
) -> Option<Finding> {
    let start = Moment::now();
    let mut holders = Vec::new();
    let mut labels = Vec::new();
    let mut errors = Vec::new();
    let mut attempts: usize = 0;
    let is_pause = |error: &LockError| error.pause_left().is_some();
    while attempts < CLIENTS
        && start.elapsed() < TTL
        && !has_returned(&labels)
        && !errors.last().is_some_and(is_pause)
    {
        attempts = attempts.saturating_add(1);
        let locks = match open() {
            Ok(backend) => Locks::from_arc(backend).with_prefix(key.prefix()),
            Err(error) => {
                errors.push(error.into());
                continue;
            }
        };
        let label = format!("{NAME} {:x}", RandomState::new().hash_one(()));
        match try_acquire(&locks, &label).await {
            Ok(guard) => {
                labels.push(label);
                holders.push((locks, guard));
                continue;
            }
            Err(error) => match error.holder() {
                Some(holder) => labels.extend(holder.label.clone()),
                None => errors.push(error),
            },
        }
        let _ = locks.shutdown().await;
    }
    for (locks, guard) in holders {
        let _ = guard.release().await;
        let _ = locks.shutdown().await;
    }
    if has_returned(&labels) {
        let text = "the URL leads to several independent servers, so a lock can have two holders";
        let advice = "run one server behind this address, or give each server a URL of its own \
                      for a quorum";
        return Some(Finding::new("hosts", Verdict::Failed, text, advice));
    }
    // A failover during the check may make some attempts fail. But a server in its recovery pause
    // could be a second one.
    let has_too_few = attempts.saturating_sub(errors.len()) < MIN_RESPONSES;
    let error = errors
        .last()
        .filter(|error| has_too_few || is_pause(error))?;
    let text = format!("cannot test whether new connections reach the same store: {error}");
    let advice = "run the check again when the store grants locks on new connections";
    Some(Finding::new("hosts", Verdict::Unknown, text, advice))
}

async fn try_acquire(locks: &Locks, label: &str) -> Result<LockGuard, LockError> {
    let lock = locks.lock(NAME).with_ttl(TTL).with_op_timeout(OP_TIMEOUT);
    lock.with_label(label).try_acquire().await
}

/// Whether the last label was seen before, and another one in between. The other steps of a check
/// all use the label [`NAME`], so that one may return.
fn has_returned(labels: &[String]) -> bool {
    let [earlier @ .., previous, last] = labels else {
        return false;
    };
    last != NAME && last != previous && earlier.contains(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unique_label_that_returns_proves_two_servers() {
        for (labels, expected) in [
            (["a", "b", "a"], true),
            (["a", NAME, "a"], true),
            (["a", "a", "a"], false),
            (["a", "b", "b"], false),
            (["a", "b", "c"], false),
            ([NAME, "a", NAME], false),
        ] {
            assert_eq!(
                has_returned(&labels.map(str::to_owned)),
                expected,
                "{labels:?}"
            );
        }
    }
}
