//! Lets a nested `fencelock` detect the locks that the outer ones hold, to avoid a deadlock.

use std::env;
use std::time::Duration;

use fencelock::{DistributedLock, FencingToken, LockKey};
use tokio::time::sleep;

use crate::commands::run::notice;
use crate::options::run_args::Run;
use crate::store::Store;

/// The variable with a [`mark`] for each lock that a process runs under.
pub(crate) const TOKENS: &str = "FENCELOCK_TOKENS";

/// The variable with the prefix of the innermost of these locks.
pub(crate) const PREFIX: &str = "FENCELOCK_PREFIX";

/// Whether an outer `fencelock run` holds the lock. Transient errors are retried, because a false
/// negative would deadlock this process. `shown` receives the notice of that wait, if the terminal
/// shows one.
pub(crate) async fn runs_under(
    store: &Store,
    lock: &DistributedLock,
    run: &Run,
    shown: &mut Option<String>,
) -> bool {
    let Ok(marks) = env::var(TOKENS) else {
        return false;
    };
    // `--key a:b` and `--prefix a: --key b` are one lock, but each prefix has its own token
    // counter. So also read the lock with the outer command's prefix.
    let prefix = env::var(PREFIX).unwrap_or_default();
    let name = lock.key().as_str().strip_prefix(prefix.as_str());
    let name = name.filter(|_| prefix != lock.key().prefix());
    let same = name.map(|name| store.locks.clone().with_prefix(&prefix).lock(name));
    for lock in [Some(lock), same.as_ref()].into_iter().flatten() {
        let holder = loop {
            match lock.status().await {
                Ok(Some(holder)) => break holder,
                Err(error) if error.is_retryable() && !run.one_attempt => {
                    let line = notice::of_store(&error);
                    if shown.is_none() && notice::show(&line) {
                        *shown = Some(line);
                    }
                    sleep(Duration::from_millis(100)).await;
                }
                _ => return false,
            }
        };
        let label = holder.label.unwrap_or_default();
        let mark = holder
            .fencing
            .map(|token| mark(run, lock.key(), token, &label));
        if mark.is_some_and(|mark| marks.split(',').any(|outer| outer == mark)) {
            return true;
        }
    }
    false
}

/// Identifies a grant, even among locks with the same key on different servers. A mark consists of
/// the fencing token and a hash of the key, which hides the keys of outer locks from the command.
pub(crate) fn mark(run: &Run, key: &LockKey, token: FencingToken, label: &str) -> String {
    // Without the server's clock, every counter starts at 1, so the hash includes the label too.
    // With the clock, it must not: a lock can then have several holders, and `status` returns only
    // one label.
    let label = if run.store.without_server_clock {
        label
    } else {
        ""
    };
    // FNV-1a. It must be the same in all versions of this command.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let text = format!("{label}\n{}", key.as_str());
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    format!("{token}@{hash:x}")
}
