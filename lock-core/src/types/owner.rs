//! Owners: the random identity of one acquisition.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};

use crate::runtime::mutex::lock;
use crate::types::error::LockError;
use crate::types::key::keyed_hash;
use crate::types::quoted::Quoted;

/// The longest label, in bytes.
pub const MAX_LABEL_BYTES: usize = 128;

/// Number of hex digits before the label.
const TOKEN_CHARS: usize = 32;

/// How the label of a revoked entry begins. The scripts of Redis and PostgreSQL have it too.
pub(crate) const REVOKED: &str = "(revoked)";

/// The random bytes of one owner.
type RandomBytes = [u8; 16];

/// The number of owners that one read of random bytes supplies.
const OWNERS_PER_READ: usize = 64;

/// The identity of one attempt to take a lock: 122 random bits, and an optional human-readable
/// label.
///
/// Each attempt has a fresh owner, so that no guard can release or renew the lock of a later one.
/// `Debug` does not print the owner's text, because that text is enough to release the lock.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::Owner;
///
/// let owner = Owner::fresh(Some("web-1"))?;
/// assert_eq!(owner.label(), Some("web-1"));
/// assert_eq!(owner.expose().len(), 32 + 1 + "web-1".len());
/// assert!(!format!("{owner:?}").contains(&owner.expose()[..32]));
/// # Ok::<(), fencelock::LockError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Owner(Text);

/// The text of an owner. A text has exactly one representation, so that equal owners compare as
/// equal.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Text {
    /// An ASCII text as long as a token, stored without an allocation.
    Bare(Token),
    /// Any other text.
    Heap(Arc<str>),
}

/// Aligned to words, because it is checked word by word each time it is read as text.
#[derive(Clone, PartialEq, Eq, Hash)]
#[repr(align(8))]
struct Token([u8; TOKEN_CHARS]);

impl Text {
    fn new(text: &str) -> Self {
        match <[u8; TOKEN_CHARS]>::try_from(text.as_bytes()) {
            Ok(bare) if bare.is_ascii() => Self::Bare(Token(bare)),
            _ => Self::Heap(text.into()),
        }
    }

    fn as_str(&self) -> &str {
        match self {
            Self::Bare(Token(bare)) => std::str::from_utf8(bare).unwrap_or_default(),
            Self::Heap(text) => text,
        }
    }
}

impl Owner {
    /// Creates an owner from the operating system's random source, with an optional `label` of at
    /// most [`MAX_LABEL_BYTES`] bytes and without control characters.
    ///
    /// # Errors
    ///
    /// [`LockError::Invalid`] if the label is empty, too long, has control characters or begins
    /// with `(revoked)`; [`LockError::Entropy`] if the random source of the operating system fails.
    /// There is no fallback.
    pub fn fresh(label: Option<&str>) -> Result<Self, LockError> {
        if let Some(label) = label {
            check_label(label)?;
        }
        let mut bytes = [0; 16];
        randomness(&mut bytes)?;
        Ok(Self::from_random_bytes(bytes, label))
    }

    fn from_random_bytes(bytes: RandomBytes, label: Option<&str>) -> Self {
        let uuid = uuid::Builder::from_random_bytes(bytes).into_uuid().simple();
        let mut token = Token([0; TOKEN_CHARS]);
        let text: &str = uuid.encode_lower(&mut token.0);
        Self(match label {
            Some(label) => Text::Heap([text, ":", label].concat().into()),
            None => Text::Bare(token),
        })
    }

    /// Restores an owner from its [`expose`](Self::expose)d text, as a store or a ticket carried
    /// it. Any text is accepted, because stores compare all of it.
    #[must_use]
    pub fn from_exposed(text: impl Into<String>) -> Self {
        Self(Text::new(&text.into()))
    }

    /// The text that a store keeps and compares: 32 lower-case hex digits, then `:label` if there
    /// is one.
    ///
    /// **Warning:** this text is enough to release the lock. Do not log it.
    #[must_use]
    pub fn expose(&self) -> &str {
        self.0.as_str()
    }

    /// The label, if there is one.
    #[must_use]
    pub fn label(&self) -> Option<&str> {
        Self::label_in(self.expose())
    }

    /// The owner that replaces this one in [`ForceRelease::revoke`](crate::ForceRelease::revoke).
    /// It has the same 32 digits, and the label `(revoked)`. A space and the old label follow, if
    /// they fit. An owner that is revoked already stays as it is.
    #[must_use]
    pub fn revoked(&self) -> Self {
        let text = self.expose();
        let token = text.get(..TOKEN_CHARS).unwrap_or(text);
        let label = match self.label() {
            Some(label) if label.starts_with(REVOKED) => return self.clone(),
            Some(label) => Some(format!("{REVOKED} {label}")),
            None => None,
        };
        let label = label.filter(|label| label.len() <= MAX_LABEL_BYTES);
        Self::from_exposed(format!("{token}:{}", label.as_deref().unwrap_or(REVOKED)))
    }

    /// Whether an owner made by [`fresh`](Self::fresh) has exactly this label, or none.
    pub(crate) fn has_label(&self, label: Option<&str>) -> bool {
        match (self.expose().get(TOKEN_CHARS..), label) {
            (Some(rest), Some(label)) => rest.strip_prefix(':') == Some(label),
            (rest, None) => rest.is_none_or(str::is_empty),
            (None, Some(_)) => false,
        }
    }

    /// Returns the label in a value from a store, if the value is an owner of this library and has
    /// a label. A value that another program wrote has none, because all of it may be secret.
    #[must_use]
    pub fn label_in(value: &str) -> Option<&str> {
        let (token, label) = value.split_at_checked(TOKEN_CHARS)?;
        let ours = token
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let label = label.strip_prefix(':')?;
        (ours && is_printable(label)).then_some(label)
    }

    /// Hashes a value from a store, for [`Holder::id`](crate::Holder::id). The hash does not reveal
    /// the value, and differs in each process.
    #[must_use]
    pub fn id_of(value: &str) -> NonZeroU32 {
        let half = u32::try_from(keyed_hash(value) >> 32).ok();
        half.and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN)
    }
}

/// Creates the owners of one runtime. It reads random bytes for several owners in one call, because
/// a system call takes longer than all the rest.
///
/// It must not be used on another runtime. A forked child needs a runtime of its own, so parent and
/// child never use the same bytes.
#[derive(Default)]
pub(crate) struct OwnerSource(Mutex<Vec<RandomBytes>>);

impl OwnerSource {
    /// Like [`Owner::fresh`], for a label that was checked.
    pub(crate) fn fresh(&self, label: Option<&str>) -> Result<Owner, LockError> {
        let mut unused = lock(&self.0);
        #[cfg(test)]
        if HAS_NO_RANDOMNESS.get() {
            unused.clear();
        }
        let bytes = if let Some(bytes) = unused.pop() {
            bytes
        } else {
            let mut read = [RandomBytes::default(); OWNERS_PER_READ];
            randomness(read.as_flattened_mut())?;
            let [first, others @ ..] = read;
            unused.extend(others);
            first
        };
        drop(unused);
        Ok(Owner::from_random_bytes(bytes, label))
    }
}

/// Fills `bytes` from the operating system's random source, the only source of owners.
fn randomness(bytes: &mut [u8]) -> Result<(), LockError> {
    let entropy = |error: getrandom::Error| LockError::Entropy {
        source: Arc::new(error),
    };
    #[cfg(test)]
    if HAS_NO_RANDOMNESS.get() {
        return Err(entropy(getrandom::Error::UNSUPPORTED));
    }
    getrandom::fill(bytes).map_err(entropy)
}

#[cfg(test)]
thread_local! {
    /// Makes the random source fail on this thread.
    pub(crate) static HAS_NO_RANDOMNESS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

fn is_printable(label: &str) -> bool {
    (1..=MAX_LABEL_BYTES).contains(&label.len()) && !label.chars().any(char::is_control)
}

/// Checks that a holder's label can be stored and printed, and does not look revoked.
pub(crate) fn check_label(label: &str) -> Result<(), LockError> {
    if !is_printable(label) {
        return Err(LockError::invalid(
            "label",
            format!("use 1 to {MAX_LABEL_BYTES} bytes without control characters"),
        ));
    }
    if label.starts_with(REVOKED) {
        let problem = format!("only the label of a revoked lock may begin with {REVOKED}");
        return Err(LockError::invalid("label", problem));
    }
    Ok(())
}

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Owner")
            .field("label", &self.label().map(Quoted))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_holder_cannot_have_the_label_of_a_revoked_one() {
        let revoked = Owner::fresh(Some("web-1")).unwrap().revoked();
        assert_eq!(revoked.label(), Some("(revoked) web-1"));
        assert_matches!(
            Owner::fresh(revoked.label()),
            Err(LockError::Invalid { .. })
        );
    }

    #[test]
    fn owners_of_many_threads_are_distinct() {
        let source = Arc::new(OwnerSource::default());
        let threads: Vec<_> = (0..8)
            .map(|_| {
                let source = Arc::clone(&source);
                std::thread::spawn(move || -> Vec<_> {
                    let fresh = (0..6250).map(|_| Owner::fresh(None).unwrap());
                    let owners = fresh.chain((0..6250).map(|_| source.fresh(None).unwrap()));
                    owners.map(|owner| owner.expose().to_owned()).collect()
                })
            })
            .collect();
        let owners: HashSet<_> = threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect();
        assert_eq!(owners.len(), 100_000);
        for owner in owners.iter().take(1000) {
            assert_eq!(owner.len(), 32);
            assert_eq!(&owner[12..13], "4", "a version 4 uuid");
        }
    }

    #[test]
    fn an_owner_never_prints_its_token() {
        let owner = Owner::fresh(Some("host-1")).unwrap();
        let printed = format!("{owner:?}");
        assert!(printed.contains("host-1"));
        assert!(!printed.contains(&owner.expose()[..32]));
    }

    #[test]
    fn a_label_is_bounded_and_printable() {
        for bad in ["", "a\nb", "\0", "\u{85}", &"x".repeat(129)] {
            assert_matches!(
                Owner::fresh(Some(bad)),
                Err(LockError::Invalid { .. }),
                "{bad:?}"
            );
        }
        assert!(Owner::fresh(Some(&"x".repeat(128))).is_ok());
    }

    #[test]
    fn has_label_compares_the_whole_label() {
        for label in [None, Some("me"), Some("a:b")] {
            let owner = Owner::fresh(label).unwrap();
            for other in [
                None,
                Some("me"),
                Some("m"),
                Some("me2"),
                Some("a:b"),
                Some(""),
            ] {
                assert_eq!(
                    owner.has_label(other),
                    label == other,
                    "{label:?} {other:?}"
                );
            }
        }
    }

    #[test]
    fn a_value_of_another_program_has_no_label() {
        let hex = "0123456789abcdef0123456789abcdef";
        assert_eq!(Owner::label_in(&format!("{hex}:me:too")), Some("me:too"));
        for value in [
            hex,
            "",
            "me",
            "0123456789ABCDEF0123456789ABCDEF:me",
            &format!("{hex}me"),
        ] {
            assert_eq!(Owner::label_in(value), None, "{value:?}");
        }
        // The label would start inside a character.
        assert_eq!(Owner::label_in(&format!("{}é:x", &hex[..31])), None);
    }
}
