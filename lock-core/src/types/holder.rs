//! The holder of a lock, as other callers see it.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "calendar")]
use crate::types::error::BackendError;
use crate::types::fencing::FencingToken;
use crate::types::owner::REVOKED;
use crate::types::quoted::Quoted;

/// Public information about the holder of a lock. It never contains the owner's secret text.
#[derive(Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Holder {
    /// The holder's label, if it has one.
    pub label: Option<String>,
    /// An upper bound of the time until the lock is free: the store's entry expires then, unless
    /// the holder renews it. A holder that finishes its work releases the lock earlier, and one
    /// that dies leaves it locked until then.
    ///
    /// Stores report it for each entry that they granted. `None` for an entry without an expiry,
    /// which another program wrote, and for a "busy" response without an entry. On a quorum, a
    /// waiter may have queried only one store, and then sees the remaining time of that store's
    /// entry.
    pub remaining: Option<Duration>,
    /// An upper bound of the holder's fencing token, where the store has one and reports it.
    pub fencing: Option<FencingToken>,
    /// How many others hold the lock too, if it is shared.
    pub others: u32,
    /// A hash of the owner's text, which distinguishes holders with the same label. It differs in
    /// each process. `None` if the store does not report it: see
    /// [`Owner::id_of`](crate::Owner::id_of).
    pub id: Option<NonZeroU32>,
    /// Kept to one machine word, because clippy warns about each function that returns an error of
    /// 128 bytes.
    stranger: Option<Arc<Stranger>>,
}

/// A holder that did not get the lock through this library.
#[derive(PartialEq, Eq)]
enum Stranger {
    Blocker(String),
    /// The fencing token is that of an earlier grant.
    OtherLibrary,
}

/// The source of a quorum's error if its members have different notes under one key. Each of these
/// notes is true, so a job can still find its own among them.
#[derive(Debug, thiserror::Error)]
#[error(
    "the {} notes of a job disagree: the result depends on stores that have not responded",
    .0.len()
)]
pub(crate) struct DisputedNotes(pub(crate) Vec<Holder>);

#[cfg(feature = "calendar")]
impl DisputedNotes {
    /// The notes in `error`, if it has any. They travel as its source, because a quorum is an
    /// ordinary backend, whose reads return one holder or an error.
    pub(crate) fn of(error: &BackendError) -> &[Holder] {
        let disputed = error.client_error().and_then(|error| error.downcast_ref());
        disputed.map_or(&[], |Self(notes)| notes)
    }
}

impl Holder {
    /// Creates a holder with no known details.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            label: None,
            remaining: None,
            fencing: None,
            others: 0,
            id: None,
            stranger: None,
        }
    }

    /// Sets the label.
    #[must_use]
    pub fn with_label(mut self, label: Option<String>) -> Self {
        self.label = label;
        self
    }

    /// Sets the time that the entry lasts unless it is renewed.
    #[must_use]
    pub const fn with_remaining(mut self, remaining: Option<Duration>) -> Self {
        self.remaining = remaining;
        self
    }

    /// Sets the upper bound of the fencing token.
    #[must_use]
    pub const fn with_fencing(mut self, fencing: Option<FencingToken>) -> Self {
        self.fencing = fencing;
        self
    }

    /// Sets how many others hold the lock too.
    #[must_use]
    pub const fn with_others(mut self, others: u32) -> Self {
        self.others = others;
        self
    }

    /// Sets the number that tells holders apart.
    #[must_use]
    pub const fn with_id(mut self, id: Option<NonZeroU32>) -> Self {
        self.id = id;
        self
    }

    /// Sets the description of what blocks a lock that has no entry, as in "a transaction".
    #[must_use]
    pub fn with_blocker(mut self, blocker: impl Into<String>) -> Self {
        self.stranger = Some(Arc::new(Stranger::Blocker(blocker.into())));
        self
    }

    /// Whether an operator has [revoked](crate::ForceRelease::revoke) this entry, which then only
    /// waits for its expiry. Its label begins with `(revoked)`.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        let label = self.label.as_deref();
        label.is_some_and(|label| label.starts_with(REVOKED))
    }

    /// Describes what blocks the next holder although the lock has no entry, such as a transaction
    /// that has checked the lock and is still open.
    #[must_use]
    pub fn blocker(&self) -> Option<&str> {
        match self.stranger.as_deref()? {
            Stranger::Blocker(blocker) => Some(blocker),
            Stranger::OtherLibrary => None,
        }
    }

    /// For the stores of this project: says that the fencing token is the last one issued for the
    /// key, and not this holder's own, because another library has written the entry.
    #[doc(hidden)]
    #[must_use]
    pub fn __with_earlier_token(mut self, is_earlier: bool) -> Self {
        if is_earlier {
            self.stranger = Some(Arc::new(Stranger::OtherLibrary));
        }
        self
    }

    /// The token, if it is that of this holder's grant.
    pub(crate) fn own_token(&self) -> Option<FencingToken> {
        self.fencing.filter(|_| self.stranger.is_none())
    }

    /// Whether two stores report the same holder, judging by the details that they return. An empty
    /// response matches no holder.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self.id, other.id) {
            (Some(one), Some(other)) => one == other,
            _ => self.label == other.label && *self != Self::new() && *other != Self::new(),
        }
    }
}

impl fmt::Debug for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Holder")
            .field("label", &self.label.as_deref().map(Quoted))
            .field("remaining", &self.remaining)
            .field("fencing", &self.fencing)
            .field("others", &self.others)
            .field("id", &self.id)
            .field("blocker", &self.blocker())
            .finish()
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HeldBy(self, false).fmt(f)
    }
}

/// Prints a holder, and whether it is in this process: the caller may be waiting for itself.
pub(crate) struct HeldBy<'a>(pub(crate) &'a Holder, pub(crate) bool);

impl fmt::Display for HeldBy<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(holder, in_this_process) = self;
        if let Some(blocker) = holder.blocker() {
            return write!(f, "held by {blocker}");
        }
        match (holder.label.as_deref().map(Quoted), in_this_process) {
            (Some(label), false) => write!(f, "held by {label}")?,
            (None, false) if **holder == Holder::new() => {
                f.write_str("held or awaited by an unknown caller")?;
            }
            // Each entry of this library expires.
            (None, false) if holder.id.is_some() && holder.remaining.is_none() => f.write_str(
                "held by a value without an expiry, which is no lock of this library; if it is \
                 your own data, give the locks a prefix",
            )?,
            (None, false) => f.write_str("held by somebody without a label")?,
            (Some(label), true) => write!(f, "held by this process as {label}")?,
            (None, true) => f.write_str("held by this process")?,
        }
        if holder.others > 0 {
            write!(f, " and {} more", holder.others)?;
        }
        match holder.remaining {
            Some(remaining) if holder.is_revoked() => write!(f, ", for {remaining:.1?}"),
            Some(remaining) => write!(f, ", for {remaining:.1?} unless renewed"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store that has granted another attempt at the same time may not know its owner yet.
    #[test]
    fn an_empty_answer_names_no_holder() {
        let holder = Holder::new().with_remaining(Some(Duration::from_secs(1)));
        assert!(holder.is_same(&holder));
        assert!(!holder.is_same(&Holder::new()));
        assert!(!Holder::new().is_same(&Holder::new()));
    }

    #[test]
    fn a_holder_is_printed_with_its_label_and_remaining_time() {
        let unknown = Holder::new();
        let holder = Holder::new()
            .with_label(Some("web-1".to_owned()))
            .with_remaining(Some(Duration::from_millis(1500)));
        let printed = [
            unknown.to_string(),
            holder.clone().with_label(None).to_string(),
            Holder::new().with_id(NonZeroU32::new(1)).to_string(),
            holder.to_string(),
            HeldBy(&unknown, true).to_string(),
            HeldBy(&holder, true).to_string(),
        ];
        assert_eq!(
            printed,
            [
                "held or awaited by an unknown caller",
                "held by somebody without a label, for 1.5s unless renewed",
                "held by a value without an expiry, which is no lock of this library; if it is \
                 your own data, give the locks a prefix",
                "held by \"web-1\", for 1.5s unless renewed",
                "held by this process",
                "held by this process as \"web-1\", for 1.5s unless renewed",
            ]
        );
    }
}
