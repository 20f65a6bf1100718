//! The replies of our scripts.

use std::borrow::Cow;
use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::kit::Quoted;
use lock_core::backend::{
    BackendError, BackendErrorCause, BackendErrorKind, Grant, Owner, Ownership,
};
use lock_core::fencing::{FencingRange, FencingToken};

use crate::errors;
use crate::errors::server_error::{code, without_script_position};
use crate::reply::Reply;
use crate::scripts::arguments::from_limit;

/// A reply of one of our scripts, as `lua/prelude.lua` lists them. Some of them are errors.
pub(crate) enum ScriptReply {
    Granted(Grant),
    Busy(Holder),
    Owner(Ownership),
}

/// What a batch has done for one of its attempts or releases.
pub(crate) enum Batched {
    Granted(FencingRange),
    Released(Ownership),
    /// Nothing was changed. The request must be sent alone.
    SendAlone,
    /// The attempt was sent twice. The second copy changed nothing, and the first one may have been
    /// granted. It must be sent alone.
    Unsettled,
}

/// Whether `owner` is a version 4 UUID in hex digits, optionally with a label.
pub(super) fn is_ours(owner: &[u8]) -> bool {
    owner.split_at_checked(32).is_some_and(|(uuid, label)| {
        let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        uuid.iter().all(is_digit) && uuid.get(12) == Some(&b'4') && matches!(label, [] | [b':', ..])
    })
}

impl ScriptReply {
    pub(crate) fn parse(reply: &Reply, fence: &str) -> Result<Self, BackendError> {
        if let Some((token, "")) = usual_grant(reply) {
            let fencing = FencingRange::new(token, token);
            return Ok(Self::Granted(Grant::new(Some(fencing))));
        }
        let Reply::List(parts) = reply else {
            return Err(errors::unexpected_reply());
        };
        if !reply.is_from_script() {
            return Err(errors::unexpected_reply());
        }
        let text = |index: usize| match parts.get(index) {
            Some(Reply::Text(bytes)) => String::from_utf8_lossy(bytes),
            _ => "".into(),
        };
        let number = |index: usize| match parts.get(index) {
            Some(Reply::Number(number)) => u64::try_from(*number).ok(),
            _ => None,
        };
        match &*text(0) {
            "granted" => {
                let (Some(first), Some(last)) = (number(1), number(2)) else {
                    return Err(errors::unexpected_reply());
                };
                let fencing = FencingRange::new(FencingToken::new(first), FencingToken::new(last));
                let grant = Grant::new(Some(fencing));
                let limit = number(3).and_then(|limit| from_limit(limit.cast_signed()));
                Ok(Self::Granted(
                    limit.map_or(grant, |limit| grant.with_at_most(limit)),
                ))
            }
            "busy" => {
                let last = number(3).filter(|last| *last > 0);
                let owner = text(1);
                Ok(Self::Busy(
                    Holder::new()
                        .with_label(Owner::label_in(&owner).map(str::to_owned))
                        .with_id((!owner.is_empty()).then(|| Owner::id_of(&owner)))
                        .with_remaining(number(2).map(Duration::from_millis))
                        .with_fencing(last.map(FencingToken::new))
                        .__with_earlier_token(
                            last.is_some() && !owner.is_empty() && !is_ours(owner.as_bytes()),
                        )
                        .with_others(number(4).and_then(|n| n.try_into().ok()).unwrap_or(0)),
                ))
            }
            "held" => Ok(Self::Owner(Ownership::Held)),
            "absent" => Ok(Self::Owner(Ownership::Absent)),
            "taken" => Ok(Self::Owner(Ownership::Taken)),
            "conflict" => {
                // The first word is the value's type, as `TYPE` returns it.
                let found = text(1);
                let is_string = found.split(' ').next() == Some("string");
                let error = BackendError::new(BackendErrorKind::Conflict, format!("a {found}"));
                Err(error.with_cause(is_string.then_some(BackendErrorCause::Data)))
            }
            "counter" => Err(BackendError::permanent(format!(
                "the fencing counter {} holds {}; delete that key",
                Quoted(fence),
                text(1)
            ))),
            "unnumbered" => Err(BackendError::unknown(format!(
                "the lock was granted earlier, but its fencing counter {} is gone",
                Quoted(fence)
            ))),
            "failed" => Err(refused(&text(1), &text(2))),
            "left" => Err(BackendError::unknown(format!(
                "the attempt failed, but its entry may remain until the ttl expires: {}",
                refused(&text(1), &text(2))
            ))),
            _ => Err(errors::unexpected_reply()),
        }
    }

    /// Whether the owner has the lock already, and its fencing token is not known.
    pub(crate) fn is_unnumbered(reply: &Reply) -> bool {
        begins_with(reply, b"unnumbered")
    }

    /// Whether the next release may grant the attempt.
    pub(crate) fn is_parked(reply: &Reply) -> bool {
        begins_with(reply, b"parked")
    }

    /// Reads the queue details of a busy reply: when to retry, and the waiter's arrival time in the
    /// queue, which is empty if the server cannot store it. Returns `None` if there is no queue.
    pub(crate) fn queued(reply: &Reply) -> Option<(Duration, Cow<'_, str>)> {
        match reply {
            Reply::List(parts) => match parts.as_slice() {
                [.., Reply::Number(recheck), Reply::Text(arrival)] if parts.len() == 7 => {
                    let recheck = Duration::from_millis(u64::try_from(*recheck).ok()?);
                    Some((recheck, String::from_utf8_lossy(arrival)))
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// Parses the reply to a batch of `count` attempts.
    pub(crate) fn parse_attempts(
        reply: &Reply,
        count: usize,
    ) -> Vec<Result<Batched, BackendError>> {
        let answered = usual_grant(reply).filter(|(_, letters)| letters.len() == count);
        let Some((token, letters)) = answered else {
            return (0..count)
                .map(|_| Err(errors::unexpected_reply()))
                .collect();
        };
        let answer = |letter| match letter {
            b'g' => Ok(Batched::Granted(FencingRange::new(token, token))),
            b'-' => Ok(Batched::SendAlone),
            // Not from a script: see `Reply::after_earlier_copy`.
            b'u' => Ok(Batched::Unsettled),
            b'?' => Err(BackendError::unknown(
                "the attempt failed, but its entry may remain until the ttl expires",
            )),
            _ => Err(errors::unexpected_reply()),
        };
        letters.bytes().map(answer).collect()
    }

    /// Parses the reply to `count` renewals or releases.
    pub(crate) fn parse_ownerships(
        reply: &Reply,
        count: usize,
    ) -> Vec<Result<Ownership, BackendError>> {
        let answered: Option<(&[u8], &[Reply])> = match reply {
            Reply::Text(text) => {
                let letters = text.strip_prefix(b"released ");
                letters.map(|letters| (letters, &[] as &[Reply]))
            }
            Reply::List(parts) if reply.is_from_script() => match parts.as_slice() {
                [Reply::Text(word), Reply::Text(letters), others @ ..]
                    if word == b"renewed" || word == b"released" =>
                {
                    Some((letters, others))
                }
                _ => None,
            },
            _ => None,
        };
        let answered = answered.filter(|(letters, others)| {
            let unusual = letters.iter().filter(|letter| **letter == b'?');
            letters.len() == count && unusual.count() == others.len()
        });
        let Some((letters, others)) = answered else {
            return (0..count)
                .map(|_| Err(errors::unexpected_reply()))
                .collect();
        };
        let mut others = others.iter();
        let mut answer = |letter: &u8| match letter {
            b'h' => Ok(Ownership::Held),
            b'a' => Ok(Ownership::Absent),
            b't' => Ok(Ownership::Taken),
            b'?' => Self::parse(others.next().unwrap_or(&Reply::Nil), "")?.ownership(),
            // Not from a script: the release was sent twice.
            b'u' => Err(BackendError::unknown(
                "the connection failed, and an earlier copy of the request may have released the \
                 lock",
            )),
            _ => Err(errors::unexpected_reply()),
        };
        letters.iter().map(&mut answer).collect()
    }

    pub(crate) fn ownership(self) -> Result<Ownership, BackendError> {
        match self {
            Self::Owner(ownership) => Ok(ownership),
            _ => Err(errors::unexpected_reply()),
        }
    }
}

fn begins_with(reply: &Reply, word: &[u8]) -> bool {
    let Reply::List(parts) = reply else {
        return false;
    };
    matches!(parts.first(), Some(Reply::Text(first)) if first == word)
}

/// Parses the token from the usual text reply to an attempt. For a batch, also returns one letter
/// per attempt: see `lua/acquire_many.lua`.
fn usual_grant(reply: &Reply) -> Option<(FencingToken, &str)> {
    let Reply::Text(text) = reply else {
        return None;
    };
    let text = std::str::from_utf8(text).ok()?.strip_prefix("granted ")?;
    let (token, letters) = text.split_once(' ').unwrap_or((text, ""));
    Some((FencingToken::new(token.parse().ok()?), letters))
}

/// The error if the server rejected `command` inside a script. There, Redis before version 7, KeyDB
/// and Dragonfly omit the code of generic errors.
fn refused(command: &str, text: &str) -> BackendError {
    let text = without_script_position(text);
    let has_code = code(text).bytes().all(|byte| byte.is_ascii_uppercase());
    let missing = if has_code { "" } else { "ERR " };
    errors::refused_in_script(command, &format!("{missing}{text}"))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn text(text: &str) -> Reply {
        Reply::Text(text.into())
    }

    #[test]
    fn a_refusal_without_a_code_is_classified_like_one_with_it() {
        let permanent = [
            "ERR Unknown Redis command called from script",
            "@user_script: 17: Unknown Redis command called from Lua script",
            "This Redis command is not allowed from script",
            "script tried accessing undeclared key",
        ];
        let transient = [
            "@user_script: 17: Lua script attempted to access a non local key in a cluster node",
            "@user_script: 17: -OOM command not allowed",
            "MISCONF Redis is configured to save RDB snapshots",
        ];
        for (texts, kind) in [
            (&permanent[..], BackendErrorKind::Permanent),
            (&transient, BackendErrorKind::Transient),
        ] {
            for &refusal in texts {
                let parts = ["failed", "TIME", refusal].map(text);
                let parsed = ScriptReply::parse(&Reply::List(parts.into()), "");
                assert_eq!(parsed.err().unwrap().kind(), kind, "{refusal}");
            }
        }
    }

    #[test]
    fn each_renewal_or_release_has_its_own_result() {
        let found = || Reply::List(vec![text("conflict"), text("list")]);
        let reply = Reply::List(vec![text("renewed"), text("h?atx"), found()]);
        let answers = ScriptReply::parse_ownerships(&reply, 5).into_iter();
        let seen = answers.map(|one| one.map_err(|error| error.kind()));
        let expected = [
            Ok(Ownership::Held),
            Err(BackendErrorKind::Conflict),
            Ok(Ownership::Absent),
            Ok(Ownership::Taken),
            // No such letter.
            Err(BackendErrorKind::Unknown),
        ];
        assert_eq!(seen.collect::<Vec<_>>(), expected);
        let released = ScriptReply::parse_ownerships(&text("released hh"), 2);
        assert_matches!(released[..], [Ok(Ownership::Held), Ok(Ownership::Held)]);
        for (reply, count) in [
            (reply, 4),
            // The details of the second are missing.
            (Reply::List(vec![text("renewed"), text("??"), found()]), 2),
            (Reply::List(vec![text("renewed"), text("h"), found()]), 1),
            (Reply::List(vec![text("held")]), 1),
            (Reply::List(vec![text("renewed")]), 0),
            (Reply::List(vec![text("renewed"), Reply::Number(1)]), 1),
            (text("renewed"), 1),
            (text("released h"), 2),
        ] {
            let answers = ScriptReply::parse_ownerships(&reply, count);
            assert_eq!(answers.len(), count);
            assert!(answers.iter().all(Result::is_err), "{reply:?}");
        }
    }

    #[test]
    fn each_attempt_has_its_own_result() {
        let parse = |reply, count| ScriptReply::parse_attempts(&text(reply), count);
        let answers = parse("granted 7 g-u?x", 5);
        let [
            Ok(Batched::Granted(tokens)),
            Ok(Batched::SendAlone),
            Ok(Batched::Unsettled),
            Err(left),
            Err(_),
        ] = &answers[..]
        else {
            panic!("{} answers", answers.len())
        };
        assert_eq!((tokens.first().get(), tokens.last().get()), (7, 7));
        assert!(left.may_have_been_applied());
        for reply in ["granted 7 g", "granted 7", "granted x gg", "released hh"] {
            let answers = parse(reply, 2);
            assert!(answers.len() == 2 && answers.iter().all(Result::is_err));
        }
    }
}
