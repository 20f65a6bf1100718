//! The check that no lock stays busy after the processes have ended.

use std::time::Duration;

use fencelock::{LockError, Locks};
use lock_testkit::Hold;

/// The longest time that an entry of a process may have left. A store may round a ttl up.
pub(super) const LONGEST_LEFT: Duration = Duration::from_secs(15);

/// Takes each lock in `keys`, and describes those that stay busy or get no greater fencing token
/// than all `holds` had.
pub(super) async fn take_all(locks: &Locks, keys: &[String], holds: &[Hold]) -> Vec<String> {
    let mut flaws = Vec::new();
    for key in keys {
        let tokens = holds.iter().filter(|hold| hold.key == *key);
        let greatest = tokens.filter_map(|hold| hold.token).max();
        flaws.extend(match take(locks, key, greatest).await {
            Ok(flaw) => flaw,
            Err(error) => Some(format!("in the end: {error}")),
        });
    }
    flaws
}

async fn take(
    locks: &Locks,
    key: &str,
    greatest: Option<u64>,
) -> Result<Option<String>, LockError> {
    let lock = locks.lock(key);
    if let Ok(Some(holder)) = lock.status().await
        && let Some(left) = holder.remaining.filter(|left| *left > LONGEST_LEFT)
    {
        return Ok(Some(format!("the lock {key:?} stays busy for {left:?}")));
    }
    let guard = lock.acquire().await?;
    let token = guard.fencing_token().map(u64::from);
    // A release that fails is retried in the background.
    drop(guard.release().await);
    let is_stale = greatest.is_some() && token <= greatest;
    Ok(is_stale.then(|| format!("{key:?}: {token:?} was granted after {greatest:?}")))
}
