//! The names of a lock's helper keys and channels. The lock's entry is at exactly the caller's key.
//!
//! The list of these names is in lock-core, which rejects them as lock keys.

use lock_core::backend::{BackendError, BackendErrorKind, LockKey};

/// The key of the fencing counter.
pub(crate) fn fence(key: &LockKey) -> Result<String, BackendError> {
    beside(key, "fence")
}

/// The channel of the wake-ups.
pub(crate) fn wake(key: &LockKey) -> Result<String, BackendError> {
    beside(key, "wake")
}

/// The key of the wait queue.
pub(crate) fn queue(key: &LockKey) -> Result<String, BackendError> {
    beside(key, "queue")
}

/// Rejects a key whose helper names cannot be in the same cluster slot.
pub(crate) fn check_cluster_key(key: &LockKey) -> Result<(), BackendError> {
    let full = key.as_str();
    if full.contains('}') && hash_tag(full).is_none() {
        return Err(BackendError::new(
            BackendErrorKind::Invalid,
            "a cluster cannot store a key that has a `}` but no whole hash tag: remove the `}`, or \
             add a hash tag such as `{name}`",
        ));
    }
    Ok(())
}

/// Rejects a key whose helper names cannot both start with its prefix and be in its cluster slot.
pub(crate) fn check_prefix(key: &LockKey) -> Result<(), BackendError> {
    let prefix = key.prefix();
    if prefix.contains('{') && hash_tag(prefix).is_none() {
        return Err(BackendError::new(
            BackendErrorKind::Invalid,
            "the prefix has a `{` but no whole hash tag: add the closing `}`, or put the hash tag \
             in the lock's name",
        ));
    }
    Ok(())
}

/// Returns a helper name. It starts with the key's prefix, so that an ACL pattern for the prefix
/// matches it. It is in the key's cluster slot, unless [`check_cluster_key`] rejects the key.
fn beside(key: &LockKey, what: &str) -> Result<String, BackendError> {
    check_prefix(key)?;
    let mut name = String::with_capacity(length_beside(key));
    key.__push_helper(&mut name, what);
    Ok(name)
}

/// An upper bound for the length of a helper name of `key`.
fn length_beside(key: &LockKey) -> usize {
    let full = key.as_str().len();
    full.saturating_add(key.prefix().len()).saturating_add(24)
}

/// The helper names of several locks, stored in one string. Their keys must pass [`check_prefix`].
pub(crate) struct Names {
    text: String,
    ends: Vec<usize>,
}

impl Names {
    /// For each of `kinds`, such as `fence`, the names of all `keys`.
    pub(crate) fn new<'a>(
        keys: impl Iterator<Item = &'a LockKey> + Clone,
        kinds: impl Iterator<Item = &'static str> + Clone,
    ) -> Self {
        let (locks, times) = (keys.clone().count(), kinds.clone().count());
        let lengths = keys.clone().map(length_beside).sum::<usize>();
        let mut names = Self {
            text: String::with_capacity(lengths.saturating_mul(times)),
            ends: Vec::with_capacity(locks.saturating_mul(times)),
        };
        for kind in kinds {
            for key in keys.clone() {
                key.__push_helper(&mut names.text, kind);
                names.ends.push(names.text.len());
            }
        }
        names
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        let mut start = 0;
        self.ends.iter().map(move |end| {
            let name = self.text.get(start..*end);
            start = *end;
            name.unwrap_or_default()
        })
    }
}

/// The part of `key` that a cluster hashes instead of all of it, if it has one.
pub(crate) fn hash_tag(key: &str) -> Option<&str> {
    LockKey::__hash_tag(key)
}

#[cfg(all(test, unix))]
mod tests {
    use std::collections::HashMap;

    use lock_testkit::server::REDIS_KEY_VECTORS;

    use super::*;
    use crate::topology::slot;

    #[test]
    fn names_are_those_of_the_wire_format() {
        let mut rows = 0;
        for row in REDIS_KEY_VECTORS
            .lines()
            .filter(|row| !row.starts_with('#'))
        {
            let cells: Vec<_> = row.split('\t').collect();
            let key = LockKey::with_prefix(cells[0], cells[1]).unwrap();
            if cells[2] == "error" {
                for refused in [fence(&key), wake(&key)] {
                    let kind = refused.unwrap_err().kind();
                    assert_eq!(kind, BackendErrorKind::Invalid, "{row}");
                }
            } else {
                assert_eq!(fence(&key).unwrap(), cells[2], "{row}");
                assert_eq!(wake(&key).unwrap(), cells[3], "{row}");
                let names = Names::new([&key, &key].into_iter(), ["fence", "wake"].into_iter());
                let expected = [cells[2], cells[2], cells[3], cells[3]];
                assert!(names.iter().eq(expected), "{row}");
                let only_one_server = cells.get(4) == Some(&"one server");
                assert_eq!(check_cluster_key(&key).is_err(), only_one_server, "{row}");
                for beside in [cells[2], cells[3]] {
                    assert!(beside.starts_with(cells[0]), "{row}");
                    let same_slot = slot(beside) == slot(key.as_str());
                    assert_eq!(same_slot, cells.len() == 4, "{row}");
                }
            }
            rows += 1;
        }
        assert!(rows > 10);
    }

    /// All texts of up to `length` characters that matter for a helper's name.
    fn texts(length: u32) -> impl Iterator<Item = String> {
        let mut all = vec![String::new()];
        for _ in 0..length {
            let longer = |text: &String| ['a', 'b', '{', '}'].map(|it| format!("{text}{it}"));
            all = all.iter().flat_map(longer).chain([String::new()]).collect();
        }
        all.into_iter()
    }

    /// The helpers' names of all short keys, each with its key.
    fn helpers() -> HashMap<String, LockKey> {
        let mut helpers = HashMap::new();
        for (prefix, name) in texts(2).flat_map(|p| texts(6).map(move |n| (p.clone(), n))) {
            let Ok(key) = LockKey::with_prefix(&prefix, name) else {
                continue;
            };
            for helper in [fence(&key), wake(&key), queue(&key)].into_iter().flatten() {
                let other = helpers.insert(helper.clone(), key.clone());
                assert!(other.is_none_or(|other| other == key), "{helper}");
            }
        }
        helpers
    }

    #[test]
    fn a_name_is_refused_exactly_if_it_meets_a_helper_and_no_two_keys_share_one() {
        let helpers = helpers();
        for helper in helpers.keys() {
            for (prefix, name) in [0, 1, helper.len() - 1].map(|end| helper.split_at(end)) {
                assert!(LockKey::with_prefix(prefix, name).is_err(), "{helper}");
            }
        }
        // No key that is longer than those above has a helper of this length.
        for start in texts(6) {
            for ending in [":fencelock:queue", ":fencelock:tag:queue"] {
                let name = format!("{start}{ending}");
                let is_refused = LockKey::new(&name).is_err();
                assert_eq!(is_refused, helpers.contains_key(&name), "{name}");
            }
        }
    }
}
