//! The name of a key's record, on a store that does not accept every key as a name.

use lock_core::backend::LockKey;

const READABLE_CHARACTERS: usize = 30;
const HASH_DIGITS: usize = 40;

/// Returns a name for the record of `key` that nearly any store accepts.
///
/// Many stores cannot use a key directly as a name: a key is any text of up to 512 bytes, in which
/// case and trailing spaces matter. The returned name has at most 71 characters, all of them
/// lowercase ASCII letters, digits or dashes. It consists of the first 30 characters of the key,
/// converted to that alphabet, and the SHA-1 of the whole key. Stores persist these names, so their
/// format never changes.
///
/// Each record also contains its full key. So if two keys have the same hash, using the second key
/// fails with a conflict error, and the keys never share a lock.
///
/// ```
/// let key = lock_core::LockKey::new("Invoice:7")?;
/// let name = lock_record::hashed_name(&key);
/// assert_eq!(name, "invoice-7-b92e57c827fe7101bbb34979ab0f9e28f5da1fdf");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub fn hashed_name(key: &LockKey) -> String {
    let beginning = key.as_str().chars().take(READABLE_CHARACTERS);
    let readable = beginning.map(|c| if c.is_ascii_alphanumeric() { c } else { '-' });
    let readable = readable.collect::<String>().to_ascii_lowercase();
    let hash = sha1_smol::Sha1::from(key.as_str()).digest();
    let name = format!("{readable}-{hash}");
    name.trim_start_matches('-').to_owned()
}

/// Whether `name` could be the [`hashed_name`] of a key.
#[must_use]
pub fn is_hashed_name(name: &str) -> bool {
    let ending = name.rsplit('-').next().unwrap_or_default();
    ending.len() == HASH_DIGITS && ending.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names are a stored format.
    #[test]
    fn a_name_has_a_readable_beginning_and_a_hash() {
        for (key, name) in [
            (
                "Invoice:7",
                "invoice-7-b92e57c827fe7101bbb34979ab0f9e28f5da1fdf",
            ),
            ("../é", "7885d6909466bedfd2cd76e2489293b404f6bf56"),
        ] {
            assert_eq!(hashed_name(&LockKey::new(key).unwrap()), name);
            assert!(is_hashed_name(name));
        }
        assert!(!is_hashed_name("invoice-7"));
    }
}
