//! The environment of the command, from which a `fencelock` inside it learns what it runs under.

use std::env;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fencelock::{DistributedLock, FencingToken, LockGuard, LockKey};
use tokio::time::sleep;

use crate::commands::run::held::Held;
use crate::failure::Failure;
use crate::options::args::Run;
use crate::store::Store;

/// The variable with a [`mark`] for each lock that a process runs under.
const TOKENS: &str = "FENCELOCK_TOKENS";

/// The variable with the prefix of the innermost of these locks.
const PREFIX: &str = "FENCELOCK_PREFIX";

/// Refuses so many keys that Linux would not start the command with their variables.
pub(crate) fn check_size(run: &Run) -> Result<(), Failure> {
    const MAX_VARIABLE_BYTES: usize = 128 << 10;
    /// An item of [`TOKENS`], with a token from a clock.
    const MARK_BYTES: usize = 34;
    let keys = run
        .keys
        .iter()
        .flat_map(|key| [run.store.prefix.len(), key.len(), 1]);
    let longest = run.keys.len().saturating_mul(MARK_BYTES).max(keys.sum());
    if cfg!(target_os = "linux") && longest > MAX_VARIABLE_BYTES {
        let why = "the keys do not fit into the command's variables: use fewer or shorter ones";
        return Err(Failure::usage(why));
    }
    Ok(())
}

/// The variables of the command, in addition to those of this process.
pub(crate) fn environment(run: &Run, held: &Held) -> Vec<(&'static str, String)> {
    #[allow(
        clippy::disallowed_methods,
        reason = "only for the command; nothing here depends on it"
    )]
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let deadline = now.saturating_add(held.remaining()).as_millis();
    let keys = held.guards().iter().map(LockGuard::key);
    let prefix = keys.clone().next().map(LockKey::prefix);
    let keys: Vec<_> = keys.map(LockKey::as_str).collect();
    let mut environment = vec![
        ("FENCELOCK_KEY", keys.join("\n")),
        (PREFIX, prefix.unwrap_or_default().to_owned()),
        ("FENCELOCK_DEADLINE", deadline.to_string()),
    ];
    if let Some(period) = held.period() {
        environment.push(("FENCELOCK_PERIOD", period.name().to_owned()));
    }
    let label = run.label();
    let grants = held.guards().iter().filter_map(|guard| {
        let token = guard.fencing_token()?;
        Some((token.to_string(), mark(run, guard.key(), token, &label)))
    });
    let (tokens, marks): (Vec<_>, Vec<_>) = grants.unzip();
    if !tokens.is_empty() {
        environment.push(("FENCELOCK_TOKEN", tokens.join("\n")));
        let outer = env::var(TOKENS).map(|outer| outer + ",");
        environment.push((TOKENS, outer.unwrap_or_default() + &marks.join(",")));
    }
    environment
}

/// Whether a `fencelock run` that has started this process holds the lock. If the store does not
/// answer, it is asked again: after a wrong "no", this process would wait for itself.
pub(crate) async fn runs_under(store: &Store, lock: &DistributedLock, run: &Run) -> bool {
    let Ok(marks) = env::var(TOKENS) else {
        return false;
    };
    // `--key a:b` and `--prefix a: --key b` are one lock, but each prefix has its own counter of
    // tokens. So the counter that the outer command uses is read too.
    let prefix = env::var(PREFIX).unwrap_or_default();
    let name = lock.key().as_str().strip_prefix(prefix.as_str());
    let name = name.filter(|_| prefix != lock.key().prefix());
    let same = name.map(|name| store.locks.clone().with_prefix(&prefix).lock(name));
    for lock in [Some(lock), same.as_ref()].into_iter().flatten() {
        let holder = loop {
            match lock.status().await {
                Ok(Some(holder)) => break holder,
                Err(error) if error.is_retryable() && !run.one_attempt => {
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

/// Identifies a grant, also among locks with the same key at several servers: the fencing token,
/// and a hash, so that a command cannot read the keys of outer locks.
fn mark(run: &Run, key: &LockKey, token: FencingToken, label: &str) -> String {
    // Without the server's clock, every counter begins at 1, so the label counts too. With it, a
    // lock can have several holders, and only one label is known.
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
