//! Listing locks, for operators. The search sends no scripts: an endpoint in front of several
//! servers passes `SCAN` on to all of them, but a script only to one.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use lock_core::Holder;
use lock_core::backend::kit::{JobKeys, boxed};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey};

use crate::driver::Client;
use crate::errors::unexpected_reply;
use crate::locks::backend::Backend;
use crate::reply::Reply;

/// How many keys one step of a scan examines. The step blocks the server for less than a
/// millisecond.
const KEYS_PER_STEP: &str = "1000";

/// How many holders are read at the same time.
const CONCURRENT_READS: usize = 100;

/// The Redis type of a shared lock, and its first member: see `lua/prelude.lua`.
const SHARED: &str = "zset";
const SHARED_MARK: &str = "#fencelock";

/// How many separators in a key are tried as the end of its prefix.
const MAX_SEPARATORS: usize = 8;

impl<C: Client> Backend<C> {
    /// See [`ForceRelease::list`](lock_core::ForceRelease::list).
    pub async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let pattern = pattern(prefix);
        let mut keys = BTreeSet::new();
        for server in self.servers().await? {
            for kind in ["string", SHARED] {
                let mut cursor = "0".to_owned();
                while keys.len() < at_most {
                    let (next, mut names) = server.scan(&cursor, &pattern, kind).await?;
                    // A helper entry is not a lock, and the user may lack the permission to read
                    // it.
                    names.retain(|key| LockKey::new(key).is_ok());
                    keys.extend(server.locks_in(names, kind).await?);
                    cursor = next;
                    if cursor == "0" {
                        break;
                    }
                }
            }
        }
        let keys: Vec<_> = keys.into_iter().take(at_most).collect();
        let mut locks = Vec::new();
        for some in keys.chunks(CONCURRENT_READS) {
            for lock in join_all(some.iter().map(|key| boxed(self.find(key, prefix)))).await {
                locks.extend(lock?);
            }
        }
        Ok(locks)
    }

    /// See [`ForceRelease::list_jobs`](lock_core::ForceRelease::list_jobs).
    pub async fn list_jobs(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<LockKey>, BackendError> {
        let pattern = format!("{}{}*", pattern(prefix), JobKeys::MARK);
        let mut jobs = JobKeys::new(prefix, at_most);
        for server in self.servers().await? {
            let mut cursor = "0".to_owned();
            while !jobs.is_full() {
                let (next, names) = server.scan(&cursor, &pattern, "string").await?;
                jobs.extend(names);
                cursor = next;
                if cursor == "0" {
                    break;
                }
            }
        }
        Ok(jobs.finish())
    }

    /// One step of a search for keys of the type `kind`. Returns the next cursor, and the keys.
    async fn scan(
        &self,
        cursor: &str,
        pattern: &str,
        kind: &str,
    ) -> Result<(String, Vec<String>), BackendError> {
        let step = vec![
            "SCAN",
            cursor,
            "MATCH",
            pattern,
            "COUNT",
            KEYS_PER_STEP,
            "TYPE",
            kind,
        ];
        let reply = boxed(self.send_plain(&[step])).await?.pop();
        let reply = reply.ok_or_else(unexpected_reply)?;
        parse_step(&reply.map_err(|failure| self.request_failed(&failure))?)
    }

    /// Returns those of `names` that are locks. All of `names` have the type `kind`.
    async fn locks_in(
        &self,
        names: Vec<String>,
        kind: &str,
    ) -> Result<impl Iterator<Item = String>, BackendError> {
        let read = |name| match kind {
            SHARED => vec!["ZSCORE", name, SHARED_MARK],
            _ => vec!["GETRANGE", name, "0", "32"],
        };
        let reads: Vec<_> = names.iter().map(|name| read(name)).collect();
        let values = if reads.is_empty() {
            Vec::new()
        } else {
            boxed(self.send_plain(&reads)).await?
        };
        // An error means that the user may not read this key, or that it has moved.
        let is_lock = move |value: &Result<Reply, _>| match value {
            Ok(Reply::Text(value)) => kind == SHARED || starts_like_owner(value),
            // RESP3 has a type for scores.
            Ok(Reply::Other) => kind == SHARED,
            _ => false,
        };
        let is_lock: Vec<_> = values.iter().map(is_lock).collect();
        let locks = names.into_iter().zip(is_lock);
        Ok(locks.filter_map(|(name, is_lock)| is_lock.then_some(name)))
    }

    /// Returns the lock with this full key, or `None` if it has become free.
    ///
    /// The name of its fencing counter depends on the prefix that its holder uses. That is
    /// `prefix`, or most likely a part of the key that ends with a separator.
    async fn find(
        &self,
        key: &str,
        prefix: &str,
    ) -> Result<Option<(LockKey, Holder)>, BackendError> {
        let separators = key.match_indices(|c: char| !c.is_alphanumeric());
        let ends = separators.map(|(index, separator)| index.saturating_add(separator.len()));
        let ends = [prefix.len()].into_iter().chain(ends.take(MAX_SEPARATORS));
        let (mut found, mut refused) = (None, None);
        for (prefix, name) in ends.chain([0]).filter_map(|end| key.split_at_checked(end)) {
            let Ok(key) = LockKey::with_prefix(prefix, name) else {
                continue;
            };
            match self.inspect(&key).await {
                Ok(Some(holder)) if holder.fencing.is_some() => return Ok(Some((key, holder))),
                Ok(Some(holder)) => found = found.or(Some((key, holder))),
                Ok(None) => return Ok(None),
                Err(error) => match error.kind() {
                    // The key's value has changed, or the key cannot be a lock with this prefix.
                    BackendErrorKind::Conflict | BackendErrorKind::Invalid => {}
                    // The user may not read the counter for this prefix.
                    BackendErrorKind::Permanent => refused = Some(error),
                    _ => return Err(error),
                },
            }
        }
        match (found, refused) {
            (None, Some(error)) => Err(error),
            (found, _) => Ok(found),
        }
    }
}

/// The pattern of keys that start with `prefix`.
fn pattern(prefix: &str) -> String {
    let mut pattern = String::new();
    for c in prefix.chars() {
        if "*?[]\\".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern + "*"
}

/// Whether these first 33 bytes of a value can be those of an [`Owner`](lock_core::Owner): 32 hex
/// digits, and a colon if there is a label.
fn starts_like_owner(value: &[u8]) -> bool {
    let is_hex = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    match value.split_at_checked(32) {
        Some((token, rest)) => token.iter().all(is_hex) && matches!(rest, b"" | b":"),
        None => false,
    }
}

/// The next cursor, and the keys that one step of a scan has found.
fn parse_step(reply: &Reply) -> Result<(String, Vec<String>), BackendError> {
    let text = |part: &Reply| match part {
        Reply::Text(bytes) => String::from_utf8(bytes.clone()).ok(),
        _ => None,
    };
    match reply {
        Reply::List(parts) => match parts.as_slice() {
            // Keys that are not UTF-8 are not ours.
            [cursor, Reply::List(keys)] => Ok((
                text(cursor).ok_or_else(unexpected_reply)?,
                keys.iter().filter_map(text).collect(),
            )),
            _ => Err(unexpected_reply()),
        },
        _ => Err(unexpected_reply()),
    }
}
