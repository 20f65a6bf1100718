//! Listing locks, for operators.
//!
//! The search walks over the keys of each server once. A lock's key is any name that its user
//! chose, so only its value identifies it. But reading a value resets its idle time, which decides
//! what a cache evicts. So the search reads only the keys that may be locks:
//!
//! | Prefix | Candidates | Consequence |
//! |---|---|---|
//! | given | all keys under it | the strings and sorted sets under the prefix are read |
//! | empty | the keys that fencing counters name | locks without a counter are omitted |
//!
//! `SCAN`, `EXISTS` and `TYPE` do not reset idle times.
//!
//! The search sends no scripts: an endpoint in front of several servers passes `SCAN` on to all of
//! them, but a script only to one.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use lock_core::Holder;
use lock_core::backend::kit::{JobKeys, boxed};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey};

use crate::errors::unexpected_reply;
use crate::locks::backend::Backend;
use crate::locks::keys;
use crate::reply::{Replies, Reply};

/// How many keys one step of a scan examines. The step blocks the server for less than a
/// millisecond.
const KEYS_PER_STEP: &str = "1000";

/// How many holders are read at the same time.
const CONCURRENT_READS: usize = 100;

/// The pattern of fencing counters, with or without a hash tag in the lock's key.
const COUNTERS: &str = "*:fencelock:*fence";

/// How many keys one `EXISTS` tests, in each round of the search for held locks among released
/// ones.
const GROUP_SIZES: [usize; 2] = [200, 10];

/// The first member of a shared lock: see `lua/prelude.lua`.
const SHARED_MARK: &str = "#fencelock";

impl Backend {
    /// See [`ForceRelease::list`](lock_core::ForceRelease::list).
    pub(super) async fn find_locks(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let mut keys = BTreeMap::new();
        for server in self.servers().await? {
            server.search(prefix, at_most, &mut keys).await?;
        }
        let keys: Vec<_> = keys.into_values().take(at_most).collect();
        let mut locks = Vec::new();
        for some in keys.chunks(CONCURRENT_READS) {
            for lock in join_all(some.iter().map(|key| boxed(self.find(key)))).await {
                locks.extend(lock?);
            }
        }
        Ok(locks)
    }

    /// See [`ForceRelease::list_jobs`](lock_core::ForceRelease::list_jobs).
    pub(super) async fn find_jobs(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<LockKey>, BackendError> {
        let pattern = format!("{}{}*", pattern(prefix), JobKeys::MARK);
        let mut jobs = JobKeys::new(prefix, at_most);
        for server in self.servers().await? {
            let mut cursor = "0".to_owned();
            while !jobs.is_full() {
                let (next, names) = server.scan(&cursor, &pattern, &["TYPE", "string"]).await?;
                jobs.extend(names);
                cursor = next;
                if cursor == "0" {
                    break;
                }
            }
        }
        Ok(jobs.finish())
    }

    /// Adds the locks of this server to `found`, by their full keys, until it has `at_most`.
    async fn search(
        &self,
        prefix: &str,
        at_most: usize,
        found: &mut BTreeMap<String, LockKey>,
    ) -> Result<(), BackendError> {
        let by_counters = prefix.is_empty();
        let pattern = if by_counters {
            COUNTERS.to_owned()
        } else {
            pattern(prefix)
        };
        let candidate = |name: &String| {
            if by_counters {
                lock_of_counter(name)
            } else {
                lock_under(prefix, name)
            }
        };
        let mut tests_groups = by_counters;
        let mut cursor = "0".to_owned();
        while found.len() < at_most {
            let (next, names) = self.scan(&cursor, &pattern, &[]).await?;
            let mut keys: Vec<_> = names.iter().filter_map(candidate).collect();
            if tests_groups {
                tests_groups = self.remove_released(&mut keys).await?;
            }
            for key in self.locks_in(&keys).await? {
                // A key has a counter for each prefix with which it was used. All servers and all
                // walks must choose the same one.
                let known = found.entry(key.as_str().to_owned());
                let known = known.or_insert_with(|| key.clone());
                if key.prefix().len() < known.prefix().len() {
                    *known = key.clone();
                }
            }
            cursor = next;
            if cursor == "0" {
                break;
            }
        }
        Ok(())
    }

    /// One step of a walk, with further `options` of `SCAN`. Returns the next cursor, and the keys.
    async fn scan(
        &self,
        cursor: &str,
        pattern: &str,
        options: &[&str],
    ) -> Result<(String, Vec<String>), BackendError> {
        let step = ["SCAN", cursor, "MATCH", pattern, "COUNT", KEYS_PER_STEP];
        let reply = self.pipeline(&[[&step, options].concat()]).await?.pop();
        let reply = reply.ok_or_else(unexpected_reply)?;
        parse_step(&reply.map_err(|failure| self.request_failed(&failure))?)
    }

    /// Removes the groups of `keys` in which no key exists. A counter outlives its lock, so most
    /// counters of a busy server belong to released locks, and one request can rule out many.
    ///
    /// Returns `false` if the server rejects that request. A cluster does so for keys in different
    /// slots, and any server for a user without `+exists`.
    async fn remove_released(&self, keys: &mut Vec<LockKey>) -> Result<bool, BackendError> {
        for size in GROUP_SIZES {
            if keys.len() <= size {
                continue;
            }
            let tests = keys.chunks(size).map(|group| {
                let names = group.iter().map(LockKey::as_str);
                ["EXISTS"].into_iter().chain(names).collect()
            });
            let counts = self.pipeline(&tests.collect::<Vec<_>>()).await?;
            if counts.iter().any(Result::is_err) {
                return Ok(false);
            }
            let groups = keys.chunks(size).zip(counts);
            let groups = groups.filter(|(_, count)| !matches!(count, Ok(Reply::Number(0))));
            *keys = groups.flat_map(|(group, _)| group).cloned().collect();
        }
        Ok(true)
    }

    /// Returns those of `keys` whose values are locks.
    ///
    /// It skips a key for which the server returns an error: the user may not read that key, or it
    /// has moved.
    async fn locks_in<'a>(&self, keys: &'a [LockKey]) -> Result<Vec<&'a LockKey>, BackendError> {
        let types: Vec<_> = keys.iter().map(|key| vec!["TYPE", key.as_str()]).collect();
        let (mut entries, mut reads) = (Vec::new(), Vec::new());
        for (key, reply) in keys.iter().zip(self.pipeline(&types).await?) {
            let is_shared = match reply {
                Ok(Reply::Text(name)) if name == b"string" => false,
                Ok(Reply::Text(name)) if name == b"zset" => true,
                _ => continue,
            };
            entries.push((key, is_shared));
            reads.push(if is_shared {
                vec!["ZSCORE", key.as_str(), SHARED_MARK]
            } else {
                vec!["GETRANGE", key.as_str(), "0", "32"]
            });
        }
        let values = entries.into_iter().zip(self.pipeline(&reads).await?);
        let locks = values.filter(|((_, is_shared), value)| match value {
            Ok(Reply::Text(value)) => *is_shared || starts_like_owner(value),
            // RESP3 has a type for scores.
            Ok(Reply::Other) => *is_shared,
            _ => false,
        });
        Ok(locks.map(|((key, _), _)| key).collect())
    }

    /// Sends `commands` in one round trip, if there are any.
    async fn pipeline(&self, commands: &[Vec<&str>]) -> Result<Replies, BackendError> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        self.send_reads(commands).await
    }

    /// Returns the lock with the full key of `likely`, or `None` if it has become free.
    ///
    /// The name of its fencing counter depends on the prefix that its holder uses. That is the
    /// prefix of `likely`, or probably a part of the key that ends with a separator.
    async fn find(&self, likely: &LockKey) -> Result<Option<(LockKey, Holder)>, BackendError> {
        let (mut found, mut refused) = (None, None);
        for key in [likely.clone()].into_iter().chain(likely.__splits()) {
            match self.read_holder(&key).await {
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

/// The lock that has the fencing counter `name`. `None` for the counter of a helper entry, such as
/// the note of a job.
fn lock_of_counter(name: &str) -> Option<LockKey> {
    let key = match name.strip_suffix(":fencelock:tag:fence") {
        // This name does not depend on the prefix.
        Some(key) => LockKey::new(key),
        None => {
            let (prefix, key) = name.strip_suffix("}:fencelock:fence")?.split_once('{')?;
            LockKey::with_prefix(prefix, key.strip_prefix(prefix)?)
        }
    };
    key.ok()
        .filter(|key| keys::fence(key).is_ok_and(|counter| counter == name))
}

/// The lock that the key `name` may be. `None` for a helper entry, which the user may lack the
/// permission to read.
fn lock_under(prefix: &str, name: &str) -> Option<LockKey> {
    // A key can be equal to the prefix, but a lock's name cannot be empty.
    LockKey::with_prefix(prefix, name.strip_prefix(prefix)?)
        .or_else(|_| LockKey::new(name))
        .ok()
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

#[cfg(all(test, unix))]
mod tests {
    use lock_testkit::server::REDIS_KEY_VECTORS;

    use super::*;

    #[test]
    fn a_counter_names_its_lock() {
        let rows = REDIS_KEY_VECTORS.lines();
        for row in rows.filter(|row| !row.starts_with('#') && !row.ends_with("error")) {
            let cells: Vec<_> = row.split('\t').collect();
            let key = lock_of_counter(cells[2]).expect(row);
            assert_eq!(key.as_str(), [cells[0], cells[1]].concat());
            assert_eq!(keys::fence(&key).unwrap(), cells[2]);
        }
    }

    #[test]
    fn other_keys_that_end_like_a_counter_name_no_lock() {
        for name in [
            "cache:fencelock:fence",
            "cache:fencelock:tag:fence",
            "shop:{cache}:fencelock:fence",
            "{}:fencelock:fence",
            "{job}:fencelock:done1:fencelock:tag:fence",
        ] {
            assert_eq!(lock_of_counter(name), None, "{name}");
        }
    }
}
