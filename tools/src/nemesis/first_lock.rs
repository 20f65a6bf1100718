//! The first lock of a run, before any fault: it shows whether the store can be used at all.

use std::time::Duration;

use fencelock::{Locks, Store};
use tokio::time::sleep;

use crate::Result;

/// How long a member may take to copy an entry of another one.
const REPLICATION: Duration = Duration::from_millis(500);

/// How often a quorum of copies gets the chance to grant a lock.
const CHANCES: u32 = 20;

/// Takes a lock and releases it. `locks` are those of `store`.
///
/// A quorum whose majority depends on copies must reject that. The result is an error either way:
/// the store's reason, or that it has granted the lock.
pub(super) async fn take(store: &Store, locks: &Locks, prefix: &str) -> Result<()> {
    let lock = locks.lock("first");
    let members = members(store, prefix);
    let copies = count_copies(&members).await;
    if copies > members.len() / 2 {
        for _ in 0..CHANCES {
            if let Ok(guard) = lock.try_acquire().await {
                drop(guard.release().await);
                let count = members.len();
                return Err(format!(
                    "NOT SOUND: the quorum grants a lock, although {copies} of its {count} members \
                     copy another one"
                )
                .into());
            }
        }
    }
    drop(lock.acquire().await?.release().await);
    Ok(())
}

/// The locks of each member of a quorum alone. Empty for a single store.
pub(super) fn members(store: &Store, prefix: &str) -> Vec<Locks> {
    let members = store.members();
    if members.len() == 1 {
        return Vec::new();
    }
    let locks = members.into_iter().map(|member| Locks::from_arc(member));
    locks.map(|locks| locks.with_prefix(prefix)).collect()
}

/// The number of members that show a lock that was taken at another one. Of two members that both
/// grant locks, only the later one counts: they may be one server, which has one vote.
async fn count_copies(members: &[Locks]) -> usize {
    let mut taken = Vec::new();
    for (index, member) in members.iter().enumerate() {
        if let Ok(guard) = member.lock(("member", index)).try_acquire().await {
            taken.push((index, guard));
        }
    }
    if !taken.is_empty() {
        sleep(REPLICATION).await;
    }
    let mut copies = 0_usize;
    for (index, member) in members.iter().enumerate() {
        let grants = taken.iter().any(|(origin, _)| *origin == index);
        for (origin, _) in taken.iter().filter(|(it, _)| !grants || *it < index) {
            if let Ok(Some(_)) = member.lock(("member", *origin)).status().await {
                copies = copies.saturating_add(1);
                break;
            }
        }
    }
    for (_, guard) in taken {
        drop(guard.release().await);
    }
    copies
}
