//! Commands that were sent twice, because the connection broke, and then redirected by a node of a
//! cluster. That node may have applied the first copy.

use crate::errors::failure::{Failure, FailureKind};
use crate::topology::repetition::is_release;

/// Returns the failure of `command`, but replaces one that would redirect a retried release. The
/// other node would find no entry, which would look like a lost lock.
pub(super) fn stop_repeated_release(command: &[&str], failure: Failure) -> Failure {
    let is_sent_on = failure.is_redirection() || failure.is_split();
    if is_sent_on && failure.may_be_resent() && is_release(command) {
        let text =
            "the release got no response, and its key's hash slot has since moved to another node";
        return Failure::new(FailureKind::Disconnected, text);
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scripts;

    #[test]
    fn only_a_release_that_was_sent_twice_is_not_redirected() {
        let [release, renewal] = [&scripts::RELEASE, &scripts::RENEW]
            .map(|script| ["EVALSHA", &script.sha1, "1", "k", "owner"]);
        let native = ["DELIFEQ", "k", "owner"];
        for text in ["MOVED 3 h:7", "ASK 3 h:7", "TRYAGAIN later"] {
            let once = Failure::new(FailureKind::ServerError, text);
            let twice = once.clone().resent();
            for (command, failure, kind) in [
                (&release[..], &once, FailureKind::ServerError),
                (&release, &twice, FailureKind::Disconnected),
                (&native, &twice, FailureKind::Disconnected),
                (&renewal, &twice, FailureKind::ServerError),
            ] {
                let known = stop_repeated_release(command, failure.clone());
                assert_eq!(known.kind(), kind, "{text} {command:?}");
            }
        }
    }
}
