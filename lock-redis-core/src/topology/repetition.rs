//! Which requests may be retried on a new connection.
//!
//! After a retry, the original request can still reach the server at any later time, and lock-core
//! does not know that the request was sent twice. So a request is retried only if a late copy
//! cannot cause a second holder:
//!
//! | Request | A late copy |
//! |---|---|
//! | attempt, hand-over | changes no entry of a holder. On a free lock its entry expires after its ttl |
//! | release, leaving the queue | names an owner or a waiter that is never used again |
//! | renewal that does not shorten | can only make the entry of its own owner last longer |
//! | renewal that shortens | can make the entry expire before the holder's deadline: never retried |
//! | force | can take the lock from the next holder: never retried |

use crate::errors::failure::{Failure, FailureKind};
use crate::reply::Reply;
use crate::scripts;

/// The argument with which a renewal may shorten an entry.
pub(crate) const SHORTENS: &str = "1";

/// Whether failed commands may be retried. `after_pause` means that they followed a long idle
/// period, with no reply since.
pub(crate) fn may_be_repeated<'a>(
    commands: &[impl AsRef<[&'a str]>],
    failure: &Failure,
    after_pause: bool,
) -> bool {
    let mut commands = commands.iter().map(AsRef::as_ref);
    match failure.kind() {
        FailureKind::NotSent => true,
        // Nothing has run, and a new connection logs in again.
        FailureKind::ServerError => failure.is_logged_out(),
        // The connection was most likely closed while it was idle, before the first copy was sent.
        FailureKind::Disconnected if after_pause => {
            commands.all(|command| endangered_lock(command).is_none())
        }
        // An attempt is not retried, because lock-core must learn that it has to release its entry.
        FailureKind::Disconnected => commands.any(is_release),
        _ => false,
    }
}

/// The key of the command's first lock, if a late copy of the command can cause a second holder.
pub(crate) fn endangered_lock<'a>(command: &[&'a str]) -> Option<&'a str> {
    let [_, script, _count, key, rest @ ..] = command else {
        return None;
    };
    // Another argument may have the same text. Such a false match only prevents a retry.
    let shortens = scripts::RENEW.is(script) && rest.contains(&SHORTENS);
    let forces = scripts::FORCE.is(script) || scripts::FORCE_IF.is(script);
    (shortens || forces).then_some(key)
}

pub(crate) fn is_release(command: &[&str]) -> bool {
    match command {
        ["DELIFEQ" | "DELEX", ..] => true,
        [_, script, ..] => scripts::RELEASE.is(script),
        _ => false,
    }
}

/// Replaces the digest in a release with the script's source, because a new primary does not know
/// the digest. Falling back would need a third copy, whose reply would look like that to a first
/// one.
pub(crate) fn with_source<'a>(command: &[&'a str]) -> Vec<&'a str> {
    match command {
        ["EVALSHA", script, rest @ ..] if scripts::RELEASE.is(script) => {
            [&["EVAL", scripts::RELEASE.source.as_str()][..], rest].concat()
        }
        _ => command.to_vec(),
    }
}

/// Interprets the reply to the second copy of a release. If a lock was not held any more, the first
/// copy may have released it: its letter becomes `u`, for unknown. Returns `None` if no lock was
/// held.
pub(crate) fn known_from_second_copy(reply: Reply) -> Option<Reply> {
    match reply {
        Reply::Number(0) => None,
        Reply::List(mut parts) => {
            // The remaining parts are error details.
            parts.truncate(2);
            let Some(Reply::Text(letters)) = parts.get_mut(1) else {
                return None;
            };
            for letter in letters.iter_mut().filter(|letter| **letter != b'h') {
                *letter = b'u';
            }
            letters.contains(&b'h').then_some(Reply::List(parts))
        }
        reply => Some(reply),
    }
}
