//! The environment variables of the command.

use std::env;
use std::time::{SystemTime, UNIX_EPOCH};

use fencelock::{LockGuard, LockKey};

use crate::commands::run::held::Held;
use crate::commands::run::nesting::{PREFIX, TOKENS, mark};
use crate::failure::Failure;
use crate::options::run_args::Run;

/// The variable with the fencing tokens of the command's own locks.
pub(crate) const TOKEN: &str = "FENCELOCK_TOKEN";

/// Rejects a list of keys that would exceed Linux's size limit for an environment variable.
pub(crate) fn check_size(run: &Run) -> Result<(), Failure> {
    const MAX_VARIABLE_BYTES: usize = 128 << 10;
    /// The size of one item of [`TOKENS`] if the token is a timestamp.
    const MARK_BYTES: usize = 34;
    let keys = run
        .keys
        .iter()
        .flat_map(|key| [run.store.prefix.len(), key.len(), 1]);
    let longest = run.keys.len().saturating_mul(MARK_BYTES).max(keys.sum());
    if cfg!(target_os = "linux") && longest > MAX_VARIABLE_BYTES {
        let why = "the lock keys do not fit into the command's environment variables: use fewer or \
             shorter keys";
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
        environment.push((TOKEN, tokens.join("\n")));
        let outer = env::var(TOKENS).map(|outer| outer + ",");
        environment.push((TOKENS, outer.unwrap_or_default() + &marks.join(",")));
    }
    environment
}
