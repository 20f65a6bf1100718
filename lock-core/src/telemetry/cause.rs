//! The text of an error for the log: the whole cause and its advice, without keys and owners.
//!
//! An error message can quote the key, in the words of the store or of its server. Keys can be
//! personal data, so this module replaces them with a placeholder, and keeps the rest.

use crate::types::error::{BackendError, BackendErrorCause, LockError};
use crate::types::key::LockKey;
use crate::types::quoted::Quoted;

/// A run of this many hexadecimal digits can be a part of an owner, or the hash in a key's name.
const ID_DIGITS: usize = 16;

/// A server may truncate a long key. A match of this many bytes counts as that key.
const TRUNCATED_KEY_BYTES: usize = 32;

/// Which keys an error may contain, and whether the log may show them.
#[derive(Clone, Copy)]
pub(crate) enum Keys<'a> {
    Shown,
    /// The request was about this key.
    Hidden(&'a LockKey),
    /// The request was about several keys, or about an unknown one. Stores put keys in quotes, so
    /// all quoted text is hidden.
    AllHidden,
}

impl<'a> Keys<'a> {
    /// For a request about `key`. `names_key` is the option `with_key_in_logs`.
    pub(crate) const fn of(key: &'a LockKey, names_key: bool) -> Self {
        if names_key {
            Self::Shown
        } else {
            Self::Hidden(key)
        }
    }

    /// The cause of `error`.
    pub(crate) fn cause(self, error: &LockError) -> String {
        match error {
            LockError::Backend { source, .. } | LockError::Unknown { source, .. } => {
                self.store_cause(source)
            }
            _ => self.hide(&error.to_string()),
        }
    }

    /// The cause of an error of the store.
    pub(crate) fn store_cause(self, error: &BackendError) -> String {
        use BackendErrorCause::{Credentials, Directory, MissingTable, Tls};
        // These errors quote a user, a file or a table, and no key.
        let quotes_no_key = matches!(
            error.known_cause(),
            Some(Credentials | Directory | MissingTable | Tls)
        );
        let keys = match self {
            Self::AllHidden if quotes_no_key => Self::Shown,
            keys => keys,
        };
        let summary = keys.hide(error.summary());
        match error.advice() {
            Some(advice) => format!("{summary}: {}", keys.hide(advice)),
            None => summary,
        }
    }

    fn hide(self, text: &str) -> String {
        let text = match self {
            Self::Shown => text.to_owned(),
            Self::Hidden(key) => {
                let key = key.as_str();
                let quoted = [Quoted(key).to_string(), format!("{key:?}")];
                let escaped = quoted
                    .iter()
                    .filter_map(|quoted| quoted.strip_prefix('"')?.strip_suffix('"'));
                let spellings = escaped.chain([key]);
                spellings.fold(text.to_owned(), |text, key| without_key(&text, key))
            }
            Self::AllHidden => without_quoted_text(text),
        };
        without_ids(&text)
    }
}

/// Replaces `key` wherever it is not part of a longer word.
///
/// A key that is a single word, such as `leader`, can also occur in the prose of the message. It is
/// replaced only after a character that introduces a name.
fn without_key(text: &str, key: &str) -> String {
    let is_word = key.chars().all(char::is_alphanumeric);
    let mut result = String::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let may_begin = if is_word {
            result.ends_with(['"', '\'', '`', '{', '/', '='])
        } else {
            !(result.ends_with(char::is_alphanumeric) && next.is_alphanumeric())
        };
        if may_begin && let Some(after) = after_key(rest, key) {
            result.push_str("<key>");
            rest = after;
        } else {
            result.push(next);
            rest = rest.strip_prefix(next).unwrap_or_default();
        }
    }
    result
}

/// The text after `key`, if `text` begins with that key or with a truncated copy of it.
fn after_key<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let pairs = text.chars().zip(key.chars());
    let common = pairs.take_while(|(left, right)| left == right);
    let bytes: usize = common.map(|(character, _)| character.len_utf8()).sum();
    let after = text.get(bytes..)?;
    let word_continues =
        key.ends_with(char::is_alphanumeric) && after.starts_with(char::is_alphanumeric);
    let is_whole = bytes > 0 && bytes == key.len() && !word_continues;
    (is_whole || bytes >= TRUNCATED_KEY_BYTES).then_some(after)
}

/// Replaces everything between the first and the last quote, because a key can contain quotes. An
/// apostrophe within a word opens no quotation.
fn without_quoted_text(text: &str) -> String {
    let is_in_word = |at| {
        let before = text.get(..at).unwrap_or_default();
        before.ends_with(char::is_alphanumeric)
    };
    let mut quotes = text.match_indices(['"', '\'']);
    let Some((start, quote)) = quotes.find(|(at, quote)| *quote == "\"" || !is_in_word(*at)) else {
        return text.to_owned();
    };
    let before = text.get(..start).unwrap_or_default();
    let after = quotes.next_back().and_then(|(end, _)| text.get(end..));
    format!("{before}{quote}<hidden>{}", after.unwrap_or_default())
}

/// Replaces each word that contains an owner or a hash. A word includes its hyphens, because the
/// name of a Lease or of an object has the readable beginning of the key before its hash.
fn without_ids(text: &str) -> String {
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '-';
    let mut result = String::new();
    for part in text.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let mut runs = word.split(|character: char| !character.is_ascii_hexdigit());
        if runs.any(|digits| digits.len() >= ID_DIGITS) {
            result.push_str("<id>");
            result.push_str(part.strip_prefix(word).unwrap_or_default());
        } else {
            result.push_str(part);
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden(key: &str, text: &str) -> String {
        Keys::Hidden(&LockKey::new(key).unwrap()).hide(text)
    }

    #[test]
    fn a_key_that_is_a_common_word_does_not_hide_the_cause() {
        for (key, text) in [
            ("leader", "etcdserver: no leader"),
            ("1", "cannot connect to 127.0.0.1:6379"),
            ("fence", "relation \"fencelock\" does not exist"),
        ] {
            assert_eq!(hidden(key, text), text);
        }
        assert_eq!(hidden("leader", "no \"leader\""), "no \"<key>\"");
    }

    #[test]
    fn a_key_is_hidden_in_a_hashed_name_and_when_it_is_truncated() {
        let lease = "leases \"user-anna-5baa61e4c9b93f3f0682250b6cf8331b7ee68fd8\" is forbidden";
        assert_eq!(hidden("user:anna", lease), "leases \"<id>\" is forbidden");
        let key = "invoice:anna@example.com:".repeat(4);
        let truncated = format!("unknown command, with args '{}'", &key[..50]);
        assert_eq!(
            hidden(&key, &truncated),
            "unknown command, with args '<key>'"
        );
    }

    #[test]
    fn unknown_keys_are_hidden_with_all_their_quotes() {
        for (text, expected) in [
            ("can't reach the server", "can't reach the server"),
            ("denied: 'it's', \"b\"; retry", "denied: '<hidden>\"; retry"),
            ("denied: \"cut off", "denied: \"<hidden>"),
        ] {
            assert_eq!(Keys::AllHidden.hide(text), expected);
        }
    }
}
