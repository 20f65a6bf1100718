//! A bounded cache of the last record that this client has read or written for each key.

use std::collections::HashMap;
use std::mem;

use lock_core::backend::LockKey;

/// A value stays until at least this many other keys were used.
const GENERATION: usize = 8192;

/// A map that evicts the keys that were set least recently. Evicting a view is safe: the client
/// reads the record again, and can only underestimate the age of its entries.
pub(super) struct Cache<T> {
    recent: HashMap<LockKey, T>,
    older: HashMap<LockKey, T>,
}

impl<T> Cache<T> {
    pub(super) fn new() -> Self {
        Self {
            recent: HashMap::new(),
            older: HashMap::new(),
        }
    }

    pub(super) fn get(&self, key: &LockKey) -> Option<&T> {
        self.recent.get(key).or_else(|| self.older.get(key))
    }

    pub(super) fn set(&mut self, key: &LockKey, value: T) {
        self.recent.insert(key.clone(), value);
        if self.recent.len() >= GENERATION {
            self.older = mem::take(&mut self.recent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_keys_are_forgotten_and_a_key_in_use_stays() {
        let (mut cache, key) = (Cache::new(), |number| LockKey::new(("k", number)).unwrap());
        for number in 1..3 * GENERATION {
            cache.set(&key(number), number);
            if number % 1000 == 1 {
                cache.set(&key(0), number);
            }
        }
        assert!(cache.recent.len() + cache.older.len() < 2 * GENERATION);
        assert_eq!(cache.get(&key(0)), Some(&24_001));
        assert_eq!(cache.get(&key(1)), None);
    }
}
