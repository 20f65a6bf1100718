//! The name of a key's record, on a store that does not accept every key as a name.

use lock_core::LockKey;

const READABLE_CHARACTERS: usize = 30;
const HASH_DIGITS: usize = 40;

/// The beginning of `key` in small letters, digits and dashes, and the SHA-1 of the whole key.
///
/// A record contains its key, so two keys with the same hash get a conflict and not the same lock.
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
