//! Counts the members' responses about one owner's entry.

use crate::backend::Ownership;
use crate::types::error::BackendError;

/// The responses of all members to one renewal or release.
#[derive(Default)]
pub(super) struct Tally {
    /// How many members had the owner's entry when the request arrived.
    pub(super) held: usize,
    /// Whether a member has the entry of another owner.
    pub(super) is_taken: bool,
    pub(super) errors: Vec<BackendError>,
    pub(super) unanswered: usize,
}

impl Tally {
    pub(super) fn of<'a>(
        answers: impl Iterator<Item = Option<&'a Result<Ownership, BackendError>>>,
    ) -> Self {
        let mut tally = Self::default();
        for answer in answers {
            match answer {
                Some(Ok(Ownership::Held)) => tally.held = tally.held.saturating_add(1),
                Some(Ok(Ownership::Taken)) => tally.is_taken = true,
                Some(Ok(Ownership::Absent)) => {}
                Some(Err(error)) => tally.errors.push(error.clone()),
                None => tally.unanswered = tally.unanswered.saturating_add(1),
            }
        }
        tally
    }

    /// How many members may have the entry.
    pub(super) const fn held_at_most(&self) -> usize {
        let unknown = self.errors.len().saturating_add(self.unanswered);
        self.held.saturating_add(unknown)
    }
}
