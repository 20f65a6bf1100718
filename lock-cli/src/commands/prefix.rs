//! Helps an operator who has a whole key, as `list` and errors print it, or has omitted the prefix.
//!
//! A lock's entry depends only on its whole key. But its fencing counter on Redis, the notes of its
//! job and its list of candidates also depend on which part of that key is the prefix.

use fencelock::backend::kit::Quoted;
use fencelock::{Holder, LockBackend, LockKey};

use crate::failure::Failure;
use crate::log::print_error;

/// The same lock as `key`, with each other prefix that ends with a separator, or with none.
pub(super) fn other_splits(key: &LockKey) -> impl Iterator<Item = LockKey> {
    key.__splits()
        .filter(|split| split.prefix() != key.prefix())
}

/// The options that name `key`.
pub(super) fn options(key: &LockKey) -> String {
    let (prefix, name) = (Quoted(key.prefix()), Quoted(key.name()));
    format!("--prefix {prefix} --key {name}")
}

/// If `holder` has no fencing token with the prefix of `key`, looks for a prefix with which it has
/// one. The result is a guess, because a counter outlives the holder that has used its prefix.
pub(super) async fn find_token(
    backend: &dyn LockBackend,
    key: &LockKey,
    holder: Option<&Holder>,
) -> Option<(LockKey, Holder)> {
    let lacks_token = holder.is_some_and(|it| it.fencing.is_none() && it.blocker().is_none());
    if !lacks_token || !backend.capabilities().fencing {
        return None;
    }
    for split in other_splits(key) {
        // The user may lack the permission to read the counter of this prefix.
        if let Ok(Some(holder)) = backend.inspect(&split).await
            && holder.fencing.is_some()
        {
            return Some((split, holder));
        }
    }
    None
}

/// Fails if the holder of `key` seems to use another prefix. A change with the wrong prefix would
/// compare and reserve the tokens of another counter, and would wake no waiter.
pub(super) async fn expect_own(server: &dyn LockBackend, key: &LockKey) -> Result<(), Failure> {
    // If this read fails, the change itself reports the error, with better advice.
    let holder = server.inspect(key).await.ok().flatten();
    match find_token(server, key, holder.as_ref()).await {
        Some((split, _)) => Err(Failure::usage(format!(
            "{key} was not changed, because its holder seems to use another prefix: use {}",
            options(&split)
        ))),
        None => Ok(()),
    }
}

/// Prints the whole key on standard error, because scripts read standard output. If the command has
/// found nothing under that key, the line also says how to name another one.
pub(super) fn name_key(key: &LockKey, is_found: bool) {
    let advice = match key.prefix() {
        // The user has typed the whole key.
        "" if is_found => return,
        _ if is_found => "",
        "" => ". For the lock of a service, add its prefix with --prefix or LOCK_PREFIX",
        _ => ". If --key already has the prefix, use --prefix \"\"",
    };
    print_error(&format_args!("the whole key is {key}{advice}"));
}
