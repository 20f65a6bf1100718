//! When a request is sent again on a new connection, and what its second reply proves.
//!
//! The first copy can still reach the server at any later time, and lock-core does not know that
//! there are two. So the invariant is: **a request that may have left the client is resent only if
//! a late copy cannot cause a second holder.** `locks/resend_tests.rs` lists each request.

use crate::errors::failure::{Failure, FailureKind, after_earlier_copy};
use crate::reply::{Replies, Reply};

/// The rule for a request whose connection breaks before the reply. Under each rule, a request is
/// sent again if the server has certainly not run it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resend {
    /// A late copy can cause a second holder. A renewal that shortens can make the entry expire
    /// before the holder's deadline, and a forced release can take the lock from the next holder.
    ///
    /// After an idle period, the client tests the connection before it sends such a request.
    Never,
    /// A late copy is harmless, but the request is resent only if the connection was most likely
    /// closed while it was idle. Otherwise lock-core must learn of the failure, for example to
    /// release the entry of an attempt.
    ///
    /// A late attempt changes no entry of a holder, and on a free lock its entry expires after its
    /// ttl. A late renewal can only make the entry of its own owner last longer.
    AfterIdle,
    /// The request is always resent. Its first command is a release, or removes a waiter from the
    /// queue, so a late copy names an owner or a waiter that is never used again.
    AsRelease,
}

impl Resend {
    /// Whether the request is sent again after `failure`.
    pub(super) fn applies_to(self, failure: &Failure) -> bool {
        match (failure.kind(), self) {
            (FailureKind::Disconnected, Self::Never) => false,
            (FailureKind::Disconnected, Self::AfterIdle) => failure.follows_idle_period(),
            (FailureKind::Disconnected, Self::AsRelease) => true,
            _ => failure.was_not_run(),
        }
    }

    /// Interprets the replies to a second copy. The first one has failed with `lost`.
    pub(super) fn read_second_replies(self, replies: Replies, lost: &Failure) -> Replies {
        let read = |(index, reply)| match (self, index, reply) {
            (Self::AsRelease, 0, Ok(reply)) => known_releases(reply).ok_or_else(|| lost.clone()),
            (.., reply) => after_earlier_copy(true, reply),
        };
        replies.into_iter().enumerate().map(read).collect()
    }

    /// Replaces a failure that would lead a resent release to another node of a cluster. The first
    /// node may have applied the first copy. The other one would then find no entry, which would
    /// look like a lost lock.
    pub(super) fn stop_redirection(self, replies: &mut Replies) {
        if self == Self::AsRelease
            && let Some(Err(failure)) = replies.first_mut()
            && failure.may_be_resent()
            && (failure.is_redirection() || failure.is_split())
        {
            let text = "the release got no response, and its key's hash slot has since moved to \
                        another node";
            *failure = Failure::new(FailureKind::Disconnected, text);
        }
    }
}

/// Interprets the reply to the second copy of a release. If a lock was not held any more, the first
/// copy may have released it: its letter becomes `u`, for unknown. Returns `None` if no lock was
/// held.
fn known_releases(reply: Reply) -> Option<Reply> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_that_was_sent_twice_is_not_redirected() {
        for text in ["MOVED 3 h:7", "ASK 3 h:7", "TRYAGAIN later"] {
            let once = Failure::new(FailureKind::ServerError, text);
            let twice = once.clone().resent();
            for (rule, failure, kind) in [
                (Resend::AsRelease, &once, FailureKind::ServerError),
                (Resend::AsRelease, &twice, FailureKind::Disconnected),
                (Resend::AfterIdle, &twice, FailureKind::ServerError),
            ] {
                let mut replies = vec![Err(failure.clone())];
                rule.stop_redirection(&mut replies);
                let known = replies.remove(0).unwrap_err();
                assert_eq!(known.kind(), kind, "{text} {rule:?}");
            }
        }
    }
}
