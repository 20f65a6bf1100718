//! A forced release that removes only the holders that match a condition.

use crate::types::fencing::FencingToken;
use crate::types::holder::Holder;

/// Selects the holders that
/// [`ForceRelease::force_release_if`](super::ForceRelease::force_release_if) removes. The default
/// matches all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForceCondition {
    /// Matches only the holders with exactly this label.
    pub label: Option<String>,
    /// Matches only if [`Holder::fencing`] is this number. The holders of a shared lock have the
    /// same one, and a hand-off does not change it.
    pub token: Option<FencingToken>,
    /// Whether to also delete a string on Redis that this library did not write, or that has no
    /// expiry. It may be the lock of another library, or application data. Default: `false`.
    pub deletes_data: bool,
}

impl ForceCondition {
    /// A condition that matches all holders.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Matches only the holders with this label.
    #[must_use]
    pub fn with_label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Matches only while the lock has this fencing token.
    #[must_use]
    pub const fn with_token(mut self, token: FencingToken) -> Self {
        self.token = Some(token);
        self
    }

    /// Whether `holder` matches.
    #[must_use]
    pub fn matches(&self, holder: &Holder) -> bool {
        (self.label.is_none() || self.label == holder.label)
            && (self.token.is_none() || self.token == holder.fencing)
    }
}

/// The result of [`ForceRelease::force_release_if`](super::ForceRelease::force_release_if).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForceOutcome {
    /// The lock had no entry.
    Free,
    /// No holder matches, and nothing was changed. Contains the current holder, as an inspection
    /// reports it.
    NoMatch(Holder),
    /// The matching holders were removed, or [revoked](super::ForceRelease::revoke).
    Released(ForcedHolders),
}

/// The holders that matched a [`ForceCondition`], and were removed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForcedHolders {
    /// The former holders: at least one.
    pub holders: Vec<Holder>,
    /// How many others still hold the lock.
    pub others: u32,
    /// The fencing token that the forced release reserved. `None` if others still hold the lock, if
    /// the store has no fencing, and after a revocation.
    pub fencing: Option<FencingToken>,
}

impl ForcedHolders {
    /// Creates the result from its fields.
    #[must_use]
    pub fn new(holders: Vec<Holder>, others: usize, fencing: Option<FencingToken>) -> Self {
        Self {
            holders,
            others: u32::try_from(others).unwrap_or(u32::MAX),
            fencing,
        }
    }
}
