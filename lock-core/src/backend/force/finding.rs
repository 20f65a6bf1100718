//! The results of checking how a store is set up.

use std::fmt;

use crate::types::error::{BackendError, BackendErrorCause, BackendErrorKind};

/// One result of a check, such as [`ForceRelease::diagnose`](super::ForceRelease::diagnose). It
/// contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What was checked, in one word: `connection`, `tls`, `rights`, `eviction`, `table`,
    /// `migration`, `directory`, `hosts`, `durability`, `lock`, `jobs`, `quorum`, or another word.
    pub topic: &'static str,
    /// The outcome of the check.
    pub verdict: Verdict,
    /// What was found.
    pub text: String,
    /// How to fix the problem. `None` only if the check has passed.
    pub advice: Option<String>,
    /// The address of the store, if it is a member of a quorum.
    pub member: Option<String>,
    /// The cause of a failure to connect, if the store knows it.
    pub cause: Option<BackendErrorCause>,
}

/// The outcome of a check. It is displayed as `ok`, `unknown`, `warning` or `failed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// No action is needed.
    Passed,
    /// The store does not report this information.
    Unknown,
    /// Exclusive locks work now, but there is a risk, or something else does not work.
    Warning,
    /// Locks do not work.
    Failed,
}

impl Finding {
    /// A check that has passed.
    pub fn passed(topic: &'static str, text: impl fmt::Display) -> Self {
        Self {
            topic,
            verdict: Verdict::Passed,
            text: text.to_string(),
            advice: None,
            member: None,
            cause: None,
        }
    }

    /// A check that has not passed.
    pub fn new(
        topic: &'static str,
        verdict: Verdict,
        text: impl fmt::Display,
        advice: impl fmt::Display,
    ) -> Self {
        Self {
            verdict,
            advice: Some(advice.to_string()),
            ..Self::passed(topic, text)
        }
    }

    /// Creates the finding for a connection attempt that failed with `error`.
    #[must_use]
    pub fn not_connected(error: &BackendError) -> Self {
        let cause = error.known_cause();
        let (topic, advice) = match cause {
            Some(BackendErrorCause::Directory) => (
                "directory",
                "use a directory on a local disk that this user can read and write",
            ),
            Some(BackendErrorCause::Tls) => (
                "tls",
                "check that the server has TLS on this port, that its certificate names the URL's \
                 host, and that this machine trusts its CA",
            ),
            Some(BackendErrorCause::Credentials) => {
                ("connection", "check the user and the password")
            }
            _ if error.kind() == BackendErrorKind::Permanent => {
                ("connection", "correct the URL, or the server's settings")
            }
            _ => (
                "connection",
                "check that the server runs, that the URL has its host and port, that no firewall \
                 blocks the connection, and that both sides use TLS or neither does",
            ),
        };
        Self {
            cause,
            ..Self::new(topic, Verdict::Failed, error, advice)
        }
    }

    /// Creates the finding about the encryption of a working connection. `advice` says how to
    /// enable TLS.
    #[must_use]
    pub fn tls(is_required: bool, is_local: bool, advice: &str) -> Self {
        match (is_required, is_local) {
            (true, _) => Self::passed("tls", "the connection is encrypted"),
            (false, true) => Self::passed("tls", "not needed: the server is on this machine"),
            (false, false) => {
                let text = "the URL does not require TLS, so others on the network may read the \
                            password and release locks";
                Self::new("tls", Verdict::Warning, text, advice)
            }
        }
    }

    /// Creates the findings about the hosts of one URL: none if all lead to the same store. Each
    /// element of `hosts` has a host's name and the identifier of the store that the host leads to.
    /// The identifier is `None` if the host responds but does not report one.
    #[must_use]
    pub fn of_hosts(hosts: Vec<(String, Result<Option<String>, BackendError>)>) -> Vec<Self> {
        let (mut findings, mut stores) = (Vec::new(), Vec::new());
        for (host, store) in hosts {
            match store {
                Ok(store) => stores.extend(store.map(|store| (host, store))),
                Err(error) => {
                    let text = format!("{host} cannot be used now: {error}");
                    let advice = "start this host, or correct it in the URL";
                    findings.push(Self::new("hosts", Verdict::Warning, text, advice));
                }
            }
        }
        stores.dedup_by(|(_, next), (_, store)| next == store);
        if let [(one, _), (other, _), ..] = stores.as_slice() {
            let text = format!(
                "{one} and {other} lead to different stores, so a lock can have two holders"
            );
            let advice = "list only hosts of one cluster, with one primary";
            findings.push(Self::new("hosts", Verdict::Failed, text, advice));
        }
        findings
    }

    /// Whether the check found that locks do not work.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.verdict == Verdict::Failed
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Passed => "ok",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Failed => "failed",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_connection_over_a_network_is_a_warning() {
        for (is_required, is_local) in [(true, true), (true, false), (false, true)] {
            assert_eq!(Finding::tls(is_required, is_local, "").advice, None);
        }
        let plain = Finding::tls(false, false, "use TLS");
        assert_eq!(plain.verdict, Verdict::Warning);
        assert_eq!(plain.advice.as_deref(), Some("use TLS"));
    }
}
