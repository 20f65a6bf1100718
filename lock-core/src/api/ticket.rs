//! Tickets: move a held lock to another process.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::types::error::LockError;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// The first part of a ticket's text.
const HEADER: &str = "fencelock-ticket-1";

/// A held lock in transit: made by [`LockGuard::into_ticket`](crate::LockGuard::into_ticket), and
/// turned into a guard again by [`Locks::resume`](crate::Locks::resume) in this process or another.
/// It can be used only once.
///
/// **Warning:** The text of a ticket is enough to take over the lock. Send it only where you would
/// send a password. `Debug` does not print it.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{LockError, Ticket};
/// # #[fixtures::example(memory)]
/// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
/// # let guard = locks.lock("report").acquire().await?;
/// # let ticket = guard.into_ticket().await?;
/// let text = ticket.expose();
/// let same: Ticket = text.parse()?;
/// assert_eq!(same.key(), ticket.key());
/// # Ok(()) }
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Ticket {
    key: LockKey,
    owner: Owner,
    remaining: Duration,
}

impl Ticket {
    pub(crate) fn new(key: LockKey, owner: Owner, remaining: Duration) -> Self {
        Self {
            key,
            owner,
            remaining,
        }
    }

    /// The key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        &self.key
    }

    /// The time that the lock had left when the ticket was made. For information only: `resume`
    /// asks the store.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.remaining
    }

    pub(crate) fn owner(&self) -> &Owner {
        &self.owner
    }

    /// The same ticket without the last line end of its key, and then without any trailing
    /// whitespace. The text does not show whether that whitespace belongs to the key, or to the
    /// file from which it was read. The list is empty for a key without trailing whitespace.
    pub(crate) fn trimmed(&self) -> Vec<Self> {
        let name = self.key.name();
        let mut names = vec![strip_line_end(name).unwrap_or(name), name.trim_end()];
        names.dedup();
        names
            .into_iter()
            .filter(|trimmed| *trimmed != name)
            .filter_map(|trimmed| LockKey::with_prefix(self.key.prefix(), trimmed).ok())
            .map(|key| Self::new(key, self.owner.clone(), self.remaining))
            .collect()
    }

    /// The ticket as one line of text, which [`FromStr`] parses. Treat it as a secret.
    ///
    /// If the text is parsed with trailing whitespace, [`resume`](crate::Locks::resume) still finds
    /// the lock, but [`key`](Self::key) includes that whitespace. If the lock's name itself ends
    /// with whitespace, only one newline may follow it.
    #[must_use]
    pub fn expose(&self) -> String {
        let (owner, key) = (self.owner.expose(), self.key.as_str());
        let (millis, prefix) = (self.remaining.as_millis(), self.key.prefix().len());
        // The owner's label and the key may contain anything, so their lengths come first.
        format!("{HEADER} {millis} {prefix} {} {owner} {key}", owner.len())
    }
}

impl FromStr for Ticket {
    type Err = LockError;

    /// # Errors
    ///
    /// [`LockError::Invalid`] if the text is not a ticket.
    fn from_str(text: &str) -> Result<Self, LockError> {
        // Trailing whitespace can make the key too long.
        let ticket = parse(text)
            .or_else(|| parse(strip_line_end(text)?))
            .or_else(|| parse(text.trim_end()));
        ticket.ok_or_else(|| {
            LockError::invalid(
                "ticket",
                "the text is not a ticket; pass the unchanged result of Ticket::expose",
            )
        })
    }
}

fn strip_line_end(text: &str) -> Option<&str> {
    text.strip_suffix("\r\n")
        .or_else(|| text.strip_suffix(['\n', '\r']))
}

fn parse(text: &str) -> Option<Ticket> {
    let mut parts = text.splitn(5, ' ');
    if parts.next()? != HEADER {
        return None;
    }
    let millis = parts.next()?.parse().ok()?;
    let prefix: usize = parts.next()?.parse().ok()?;
    let owner: usize = parts.next()?.parse().ok()?;
    let (owner, key) = parts.next()?.split_at_checked(owner)?;
    let (prefix, name) = key.strip_prefix(' ')?.split_at_checked(prefix)?;
    if owner.is_empty() {
        return None;
    }
    Some(Ticket {
        key: LockKey::with_prefix(prefix, name).ok()?,
        owner: Owner::from_exposed(owner),
        remaining: Duration::from_millis(millis),
    })
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("key", &self.key)
            .field("remaining", &self.remaining)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_can_be_parsed_from_its_text() {
        for (prefix, name) in [("", "a"), ("p:", "a b \n 5 "), ("é ", "é")] {
            let key = LockKey::with_prefix(prefix, name).unwrap();
            let owner = Owner::fresh(Some("a label 7")).unwrap();
            let ticket = Ticket::new(key, owner, Duration::from_millis(1234));
            let same: Ticket = ticket.expose().parse().unwrap();
            assert_eq!(same, ticket);
            assert_eq!(same.key().prefix(), prefix);
            assert!(!format!("{ticket:?}").contains(&ticket.owner.expose()[..32]));
        }
    }

    #[test]
    fn other_text_is_not_a_ticket() {
        let good = Ticket::new(
            LockKey::new("k").unwrap(),
            Owner::from_exposed("o"),
            Duration::ZERO,
        );
        assert_eq!(good.expose(), "fencelock-ticket-1 0 0 1 o k");
        for bad in [
            "",
            "fencelock-ticket-1",
            "fencelock-ticket-2 0 0 1 o k",
            "fencelock-ticket-1 x 0 1 o k",
            "fencelock-ticket-1 0 9 1 o k",
            "fencelock-ticket-1 0 0 9 o k",
            "fencelock-ticket-1 0 0 0  k",
            "fencelock-ticket-1 0 0 1 o ",
            "fencelock-ticket-1 0 0 18446744073709551616 o k",
        ] {
            assert!(bad.parse::<Ticket>().is_err(), "{bad:?}");
        }
    }
}
