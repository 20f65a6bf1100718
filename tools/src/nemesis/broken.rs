//! Rules that the clients break on purpose, to show that the checks find it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use fencelock::backend::Capabilities;

/// How long a broken holder relies on a lock that it does not have.
pub(super) const TOO_LONG: Duration = Duration::from_secs(3600);

/// A broken rule. The text of `--help` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Broken {
    Lock,
    Clock,
    Token,
    Limit,
    Set,
    Leader,
    Keep,
    Shortening,
    Progress,
    Leak,
    Timeout,
    Pause,
}

impl Broken {
    const ALL: [Self; 12] = [
        Self::Lock,
        Self::Clock,
        Self::Token,
        Self::Limit,
        Self::Set,
        Self::Leader,
        Self::Keep,
        Self::Shortening,
        Self::Progress,
        Self::Leak,
        Self::Timeout,
        Self::Pause,
    ];

    /// Whether a store with these capabilities has the rule.
    pub(super) const fn applies_to(self, store: Capabilities) -> bool {
        match self {
            Self::Token | Self::Leader => store.fencing,
            Self::Limit => store.shared,
            Self::Keep | Self::Shortening => store.any_ttl,
            Self::Lock
            | Self::Clock
            | Self::Set
            | Self::Progress
            | Self::Leak
            | Self::Timeout
            | Self::Pause => true,
        }
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl FromStr for Broken {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|it| it.to_string() == text);
        found.ok_or_else(|| {
            let names = Self::ALL.map(|it| it.to_string()).join(", ");
            format!("--broken {text:?}: use one of {names}")
        })
    }
}
