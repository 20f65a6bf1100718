//! A server's reply, independent of the client library.

use crate::errors::failure::Failure;

/// The result of each command of a pipeline, in order.
pub type Replies = Vec<Result<Reply, Failure>>;

/// The maximum length in bytes of a text in a reply of our scripts.
const MAX_SCRIPT_TEXT: usize = 1024;

/// A reply that is not an error.
#[derive(Debug, Clone)]
pub enum Reply {
    /// An integer.
    Number(i64),
    /// A simple or a bulk string.
    Text(Vec<u8>),
    /// An array, or a map as alternating keys and values.
    List(Vec<Reply>),
    /// No value.
    Nil,
    /// A type that no command of ours returns.
    Other,
}

impl Reply {
    /// Whether this reply has a form that one of this crate's Lua scripts can return. If the reply
    /// to a script does not, something between the client and the server is mixing up replies.
    #[must_use]
    pub fn is_from_script(&self) -> bool {
        let parts = match self {
            Self::List(parts) => parts,
            Self::Text(text) => {
                return text.starts_with(b"granted ") || text.starts_with(b"released ");
            }
            _ => return false,
        };
        let is_valid = |part: &Self| match part {
            Self::Text(text) => text.len() <= MAX_SCRIPT_TEXT,
            Self::List(_) => part.is_from_script(),
            _ => true,
        };
        matches!(parts.first(), Some(Self::Text(_))) && parts.iter().all(is_valid)
    }

    /// The remaining parts of a script's reply that begins with `word`.
    pub(crate) fn after_word(&self, word: &str) -> Option<&[Self]> {
        match self {
            Self::List(parts) => match parts.split_first()? {
                (Self::Text(first), rest) if first == word.as_bytes() => Some(rest),
                _ => None,
            },
            _ => None,
        }
    }

    /// Adjusts the reply for a request that was sent before. A batched attempt that was not granted
    /// this time may have been granted the first time: its letter `-` becomes `u`, for unknown.
    #[must_use]
    pub(crate) fn after_earlier_copy(self) -> Self {
        match self {
            Self::Text(mut text) if text.starts_with(b"granted ") => {
                for letter in text.iter_mut().filter(|letter| **letter == b'-') {
                    *letter = b'u';
                }
                Self::Text(text)
            }
            reply => reply,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_of_scripts_are_told_from_others() {
        let word = |word: &str| Reply::Text(word.into());
        let list = |items: &[Reply]| Reply::List(items.to_vec());
        let longest = Reply::Text(vec![b'x'; MAX_SCRIPT_TEXT]);
        let too_long = Reply::Text(vec![b'x'; MAX_SCRIPT_TEXT + 1]);
        let conflict = list(&[word("conflict"), word("list")]);
        for reply in [
            word("granted 1"),
            word("released h"),
            list(&[word("held")]),
            list(&[word("failed"), word("SET"), longest]),
            list(&[word("renewed"), word("h?"), conflict]),
        ] {
            assert!(reply.is_from_script(), "{reply:?}");
        }
        for reply in [
            Reply::Other,
            Reply::Number(1),
            word("held"),
            list(&[]),
            list(&[word("busy"), too_long]),
            list(&[Reply::Number(1), word("held")]),
            list(&[list(&[word("held")]), Reply::Number(1)]),
            list(&[list(&[])]),
            list(&[list(&[word("held")])]),
            list(&[word("renewed"), word("?"), list(&[])]),
            // To HELLO.
            list(&[word("server"), word("redis"), word("modules"), list(&[])]),
        ] {
            assert!(!reply.is_from_script(), "{reply:?}");
        }
    }
}
