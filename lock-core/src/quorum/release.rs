//! Releases an owner's entries.

use std::time::Duration;

use super::Quorum;
use super::requests::Requests;
use super::tally::Tally;
use crate::backend::Ownership;
use crate::runtime::timer;
use crate::types::error::BackendError;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// How long a release waits for members that have not responded to the owner's attempt yet. A
/// member that responds later gets a second release.
const LATE_ANSWERS: Duration = Duration::from_millis(2);

impl Quorum {
    /// Releases the lock at all members.
    pub(super) async fn release_all(
        &self,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Ownership, BackendError> {
        let mut all: Vec<_> = (0..self.members.len()).collect();
        if all.iter().all(|member| self.members.is_healthy(*member))
            && let Some(answered) = self.owners.answered(key, owner)
        {
            timer::timeout(LATE_ANSWERS, answered).await;
        }
        // The release at the gate wakes the next waiter. It is sent last, so that this waiter finds
        // the other members free.
        if let Some(gate) = self.gate_of(key) {
            all.sort_by_key(|member| *member == gate);
        }
        let releases = self.release_at(&all, key, owner).await;
        let tally = Tally::of(releases.answers().iter().map(Option::as_ref));
        if self.members.are_too_many(tally.errors.len()) {
            // The releases that have failed are retried in the background.
            return Err(self.members.failure(&tally.errors, true));
        }
        if tally.held_at_most() >= self.members.majority() {
            return Ok(Ownership::Held);
        }
        Ok(self.absent_or_taken(key, tally.is_taken).await)
    }

    /// Releases the owner's entries at these members, and returns the responses that arrived in
    /// time.
    pub(super) async fn release_at(
        &self,
        members: &[usize],
        key: &LockKey,
        owner: &Owner,
    ) -> Requests<Result<Ownership, BackendError>> {
        self.owners.release(key, owner);
        let mut releases = Requests::new(&self.members);
        let members = members.iter().copied();
        releases.send(members, |member| member.release(key.clone(), owner.clone()));
        releases.gather().await;
        releases.detach();
        releases
    }
}
