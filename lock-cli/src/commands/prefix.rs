//! Helps an operator who has a whole key, as `list` and errors print it, or has omitted the prefix.
//!
//! A lock's entry depends only on its whole key. But its fencing counter on Redis, the notes of its
//! job and its list of candidates also depend on which part of that key is the prefix.

use fencelock::backend::kit::Quoted;
use fencelock::{BackendErrorKind, Holder, LockBackend, LockKey};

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

/// Looks for another prefix with which the lock has a greater fencing token than `holder` has with
/// that of `key`. A counter outlives its use, so the greatest one is probably the holder's.
///
/// A prefix that the user has given is trusted if it has a token.
pub(super) async fn find_token(
    backend: &dyn LockBackend,
    key: &LockKey,
    holder: Option<&Holder>,
) -> Option<(LockKey, Holder)> {
    let holder = holder.filter(|holder| holder.blocker().is_none())?;
    let has_token = holder.fencing.is_some();
    if !backend.capabilities().fencing || has_token && !key.prefix().is_empty() {
        return None;
    }
    let mut greatest = holder.fencing;
    let mut best = None;
    for split in other_splits(key) {
        let found = match backend.inspect(&split).await.map_err(|error| error.kind()) {
            Ok(Some(found)) => found,
            // The user may not read the counter of this prefix, or the store rejects the prefix.
            Err(BackendErrorKind::Permanent | BackendErrorKind::Invalid) => continue,
            // The lock is free now, or the store has failed and each further read could time out.
            Ok(None) | Err(_) => break,
        };
        // The store's tokens do not depend on the prefix, or the lock has a new holder.
        if has_token && (found.fencing == holder.fencing || found.id != holder.id) {
            break;
        }
        if found.fencing > greatest {
            greatest = found.fencing;
            best = Some((split, found));
        }
    }
    best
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
    let as_whole_key = key.name().strip_prefix(key.prefix());
    let as_whole_key = as_whole_key.and_then(|name| LockKey::with_prefix(key.prefix(), name).ok());
    let advice = match (key.prefix(), as_whole_key) {
        // The user has typed the whole key.
        ("", _) if is_found => return,
        _ if is_found => String::new(),
        ("", _) => {
            ". For the lock of a service, add its prefix with --prefix or LOCK_PREFIX".into()
        }
        (_, Some(meant)) => format!(". If --key already has the prefix, use {}", options(&meant)),
        (_, None) => ". If --key already has a prefix, use --prefix \"\"".into(),
    };
    print_error(&format_args!("the whole key is {key}{advice}"));
}
