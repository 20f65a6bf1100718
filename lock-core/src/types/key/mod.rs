//! Lock keys: a prefix and a name, checked once. How a store uses the key, and where it keeps
//! helper entries, is up to the store.

mod helpers;

use std::cell::Cell;
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher, RandomState};
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

pub(crate) use self::helpers::MARK as HELPER_MARK;
use crate::types::error::LockError;
use crate::types::name::{LockName, NameWriter};
use crate::types::quoted::Quoted;

/// The longest key, prefix included, in bytes.
pub const MAX_KEY_BYTES: usize = 512;

/// The buffer for the next name keeps at most this capacity.
const USUAL_BYTES: usize = 1024;

/// The key of a lock: a prefix, which may be empty, followed by a name.
///
/// Two keys are the same lock exactly if prefix + name are the same bytes. All users of a lock must
/// also use the same prefix, because a store derives the key of the fencing counter from the
/// prefix.
///
/// Cloning is cheap, because the text is shared. Hashing is cheap in a map with [`KeyHasher`].
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::LockKey;
///
/// let key = LockKey::with_prefix("shop:", "order:7")?;
/// assert_eq!(key.as_str(), "shop:order:7");
/// assert_eq!((key.prefix(), key.name()), ("shop:", "order:7"));
/// assert!(LockKey::new("").is_err());
/// # Ok::<(), fencelock::LockError>(())
/// ```
#[derive(Clone)]
pub struct LockKey {
    full: Arc<str>,
    prefix_bytes: u32,
    /// Hash of the whole text.
    hash: u32,
}

impl LockKey {
    /// Creates a key without a prefix. `name` is text of 1 to [`MAX_KEY_BYTES`] bytes, or a tuple
    /// of parts such as `("order", 7)` ([`LockName`]).
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if the name is empty, too long, or reserved for the helper entries of
    /// stores:
    ///
    /// - It ends in `:fencelock:fence`, `:fencelock:line`, `:fencelock:wake`, or one of these with
    ///   `:tag` in the middle.
    /// - It is the key of another lock's helper entry for its wait queue, its next waiter or the
    ///   runs of its job, such as `{job}:fencelock:queue`, `{job}:fencelock:next` and
    ///   `{job}:fencelock:done1`.
    pub fn new(name: impl LockName) -> Result<Self, LockError> {
        Self::with_prefix("", name)
    }

    /// Creates a key from `prefix` and `name`. The name must not be empty, and both together have
    /// at most [`MAX_KEY_BYTES`] bytes.
    ///
    /// # Errors
    ///
    /// As for [`LockKey::new`].
    pub fn with_prefix(prefix: &str, name: impl LockName) -> Result<Self, LockError> {
        match Self::checked(prefix, &name) {
            (key, None) => Ok(key),
            (_, Some(error)) => Err(error),
        }
    }

    /// Creates a key and checks it. An invalid key is never sent to a store.
    pub(crate) fn checked(prefix: &str, name: &impl LockName) -> (Self, Option<LockError>) {
        // A name may create other keys while it is written. Those use a buffer of their own.
        let mut full = BUFFER.try_with(Cell::take).unwrap_or_default();
        full.clear();
        full.push_str(prefix);
        let mut writer = NameWriter::new(&mut full);
        name.write_to(&mut writer);
        let is_whole = !writer.failed();
        let key = Self {
            full: full.as_str().into(),
            prefix_bytes: u32::try_from(prefix.len()).unwrap_or(u32::MAX),
            hash: hash_of(&full),
        };
        if full.capacity() <= USUAL_BYTES {
            // This fails while the thread exits, in which case the buffer is just dropped.
            let _ = BUFFER.try_with(|buffer| buffer.set(full));
        }
        let advice = if is_whole {
            key.advice()
        } else {
            Some("a part of the name cannot be printed: its Display returned an error".to_owned())
        };
        (key, advice.map(|advice| LockError::invalid("key", advice)))
    }

    /// Returns advice on how to fix the key, if it is invalid.
    fn advice(&self) -> Option<String> {
        if self.name().is_empty() {
            return Some(
                "the name is empty; name the locked resource, for example \"order:7\"".to_owned(),
            );
        }
        let bytes = self.full.len();
        if bytes > MAX_KEY_BYTES {
            return Some(format!(
                "prefix and name have {bytes} bytes together; use at most {MAX_KEY_BYTES}, \
                 for example by hashing the long part"
            ));
        }
        let ending = helpers::reserved_ending(&self.full)?;
        Some(format!(
            "{self} ends in {ending:?}, which stores use for helper entries; choose another name"
        ))
    }

    /// Prefix and name: exactly the bytes that stores use.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.full
    }

    /// The prefix, possibly empty.
    #[must_use]
    pub fn prefix(&self) -> &str {
        self.full.get(..self.prefix_end()).unwrap_or_default()
    }

    /// The name without the prefix.
    #[must_use]
    pub fn name(&self) -> &str {
        self.full.get(self.prefix_end()..).unwrap_or_default()
    }

    /// The shard of this key, out of `shards` (a power of two).
    #[inline]
    pub(crate) fn shard(&self, shards: usize) -> usize {
        usize::try_from(self.hash >> 8).unwrap_or_default() & shards.wrapping_sub(1)
    }

    /// A hash of the whole text. It differs in each process.
    pub(crate) fn short_hash(&self) -> u32 {
        self.hash
    }

    fn prefix_end(&self) -> usize {
        usize::try_from(self.prefix_bytes).unwrap_or(usize::MAX)
    }
}

thread_local! {
    /// The buffer in which a key is assembled before it gets an allocation of its exact size.
    static BUFFER: Cell<String> = const { Cell::new(String::new()) };
}

/// Differs in each process, so that an attacker cannot choose keys with equal hashes.
pub(crate) fn keyed_hash(text: &str) -> u64 {
    static STATE: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    #[cfg(feature = "test-util")]
    if crate::runtime::seed::SEED.is_some() {
        return BuildHasherDefault::<std::hash::DefaultHasher>::new().hash_one(text);
    }
    STATE.hash_one(text)
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "half of the bits are a hash too"
)]
fn hash_of(text: &str) -> u32 {
    keyed_hash(text) as u32
}

/// Hashes a [`LockKey`] by the hash that it stores, which is computed once per key and differs in
/// each process. Use it only for maps from lock keys.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::collections::HashMap;
/// use std::hash::BuildHasherDefault;
/// use fencelock::{KeyHasher, LockKey};
///
/// let mut held: HashMap<LockKey, u32, BuildHasherDefault<KeyHasher>> = HashMap::default();
/// held.insert(LockKey::new("order:7")?, 1);
/// assert!(held.contains_key(&LockKey::new(("order", 7))?));
/// # Ok::<(), fencelock::LockError>(())
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyHasher(u64);

/// Builds a [`KeyHasher`].
pub(crate) type KeyHash = BuildHasherDefault<KeyHasher>;

impl Hasher for KeyHasher {
    /// Mixes the bits of the key's hash into all 64 bits.
    #[inline]
    fn write_u32(&mut self, hash: u32) {
        self.0 = (self.0 ^ u64::from(hash)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    /// FNV-1a. Lock keys do not call it.
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    #[inline]
    fn finish(&self) -> u64 {
        // Hash maps use the lowest bits, which in a product depend only on the lowest bits of its
        // factor.
        self.0 ^ (self.0 >> 32)
    }
}

/// A key without a prefix: [`LockKey::new`].
impl FromStr for LockKey {
    type Err = LockError;

    fn from_str(name: &str) -> Result<Self, LockError> {
        Self::new(name)
    }
}

/// A key without a prefix: [`LockKey::new`].
impl TryFrom<&str> for LockKey {
    type Error = LockError;

    fn try_from(name: &str) -> Result<Self, LockError> {
        Self::new(name)
    }
}

/// A key without a prefix: [`LockKey::new`].
impl TryFrom<String> for LockKey {
    type Error = LockError;

    fn try_from(name: String) -> Result<Self, LockError> {
        Self::new(name)
    }
}

impl fmt::Display for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Escaped, so that a name with line breaks cannot forge a line in a log.
        write!(f, "{}", Quoted(&self.full))
    }
}

impl fmt::Debug for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LockKey({self})")
    }
}

impl PartialEq for LockKey {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        // Most comparisons are between clones of one key.
        self.hash == other.hash && (Arc::ptr_eq(&self.full, &other.full) || self.full == other.full)
    }
}

impl Eq for LockKey {}

impl Hash for LockKey {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u32(self.hash);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn empty_long_and_reserved_keys_are_invalid() {
        for name in [
            "".to_owned(),
            "x".repeat(MAX_KEY_BYTES + 1),
            "x".repeat(64 << 20),
        ] {
            let error = LockKey::new(&name).unwrap_err();
            assert_matches!(error, LockError::Invalid { .. });
            assert!(error.to_string().len() < 300, "the error repeats the name");
        }
        for kind in ["fence", "line", "wake", "tag:fence", "tag:line", "tag:wake"] {
            assert_matches!(
                LockKey::new(format!("a:fencelock:{kind}")),
                Err(LockError::Invalid { .. })
            );
        }
        assert!(LockKey::with_prefix("p:", "").is_err());
        assert!(LockKey::new("x".repeat(MAX_KEY_BYTES)).is_ok());
    }

    #[test]
    fn text_converts_into_a_key() {
        let key = LockKey::new("a").unwrap();
        assert_eq!("a".parse::<LockKey>().unwrap(), key);
        assert_eq!(LockKey::try_from("a").unwrap(), key);
        assert_eq!(LockKey::try_from("a".to_owned()).unwrap(), key);
        assert!("".parse::<LockKey>().is_err());
    }

    #[test]
    fn names_are_compared_byte_for_byte() {
        // "é" composed and decomposed look the same, but are two names.
        assert_ne!(
            LockKey::new("\u{e9}").unwrap(),
            LockKey::new("e\u{301}").unwrap()
        );
        assert_ne!(LockKey::new("a").unwrap(), LockKey::new("A").unwrap());
        assert_eq!(
            LockKey::new("a:b").unwrap(),
            LockKey::with_prefix("a:", "b").unwrap()
        );
    }

    #[test]
    fn a_key_is_printed_on_one_line() {
        let key = LockKey::new("a\r\nb\0").unwrap();
        assert_eq!(key.to_string(), r#""a\r\nb\0""#);
    }
}
