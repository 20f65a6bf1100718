//! Finds the holder of a lock: the owner that a majority of the members names.

use std::cmp::Reverse;
use std::time::Duration;

use super::Quorum;
use super::group::{Group, with_causes};
use super::requests::Requests;
use crate::backend::Ownership;
use crate::types::error::{BackendError, BackendErrorKind};
use crate::types::holder::{DisputedNotes, Holder};
use crate::types::key::LockKey;

type Inspections = Requests<Result<Option<Holder>, BackendError>>;

impl Group {
    /// The holder that a majority names, and the first member that names it. `unknown` is the
    /// number of members that have failed or have not responded yet.
    pub(super) fn holder<'a>(
        &self,
        named: impl Iterator<Item = (usize, &'a Holder)> + Clone,
        unknown: usize,
    ) -> Option<(usize, Holder)> {
        named.clone().find_map(|(member, holder)| {
            let same = named.clone().map(|(_, other)| other);
            let mut same: Vec<_> = same.filter(|other| other.is_same(holder)).collect();
            // The lock expires when the holder has no majority left, so its remaining time is that
            // of the shortest entry in the longest-lasting majority. An entry without an expiry,
            // which another program wrote, sorts as the longest.
            same.sort_by_key(|holder| Reverse(holder.remaining.unwrap_or(Duration::MAX)));
            let majority = same.get(..self.majority())?;
            // The time is an upper bound, and the unknown members may have the longest entries.
            let last = majority.iter().nth_back(unknown)?;
            // Each member counts its own fencing tokens, so the quorum has none.
            Some((member, (*last).clone().with_fencing(None)))
        })
    }
}

impl Quorum {
    /// The holder, or `None` if the lock is known to be free.
    pub(super) async fn status(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let mut inspections = self.inspect_all(key).await?;
        loop {
            let unknown = inspections.unknown();
            if let Some((_, holder)) = self.members.holder(named(&inspections), unknown) {
                return Ok(Some(holder));
            }
            if most_entries(&inspections).saturating_add(unknown) < self.members.majority() {
                // Members that were down keep older records of a job's history. Its next writer
                // must see one of them to remove it.
                let record = named(&inspections).next().filter(|_| key.is_record());
                return Ok(record.map(|(_, record)| record.clone().with_fencing(None)));
            }
            let left = inspections.time_for_slow_members();
            if inspections.next_within(left).await.is_none() && left.is_zero() {
                let kind = BackendErrorKind::Transient;
                // A note about a job is true even if it has reached only this member. Nothing
                // restores it at the others, so an error would last for as long as the note.
                if let Some((_, note)) = named(&inspections).next().filter(|_| key.__is_helper()) {
                    if key.is_record() || named(&inspections).all(|(_, it)| it.is_same(note)) {
                        return Ok(Some(note.clone().with_fencing(None)));
                    }
                    let notes = DisputedNotes(named(&inspections).map(|it| it.1.clone()).collect());
                    let error = with_causes(kind, notes.to_string(), &inspections.errors());
                    return Err(error.with_source(notes).with_source_in_message());
                }
                let message =
                    "the lock may be held: the result depends on stores that have not responded";
                return Err(with_causes(kind, message.to_owned(), &inspections.errors()));
            }
        }
    }

    /// The holder and the first member that names it, without waiting for slow members. `None`
    /// does not prove that the lock is free.
    pub(super) async fn find_holder(
        &self,
        key: &LockKey,
    ) -> Result<Option<(usize, Holder)>, BackendError> {
        let inspections = self.inspect_all(key).await?;
        let unknown = inspections.unknown();
        Ok(self.members.holder(named(&inspections), unknown))
    }

    /// For an owner that has lost its majority: `Taken` if another owner has one, and `Absent`
    /// otherwise. `is_taken` says that a member has another owner's entry. Without that, no member
    /// is asked.
    pub(super) async fn absent_or_taken(&self, key: &LockKey, is_taken: bool) -> Ownership {
        if is_taken && matches!(self.find_holder(key).await, Ok(Some(_))) {
            Ownership::Taken
        } else {
            Ownership::Absent
        }
    }

    /// Asks all members for their entries of `key`. Fails unless a majority responds.
    async fn inspect_all(&self, key: &LockKey) -> Result<Inspections, BackendError> {
        let mut inspections = Requests::new(&self.members);
        inspections.send(0..self.members.len(), |member| member.inspect(key.clone()));
        inspections.gather().await;
        let errors = inspections.errors();
        if self.members.are_too_many(errors.len()) {
            return Err(self.members.failure(&errors, false));
        }
        Ok(inspections)
    }
}

/// Each member that has an entry, with the holder of that entry.
fn named(inspections: &Inspections) -> impl Iterator<Item = (usize, &Holder)> + Clone {
    let answers = inspections.answers().iter().enumerate();
    answers.filter_map(|(member, answer)| Some((member, answer.as_ref()?.as_ref().ok()?.as_ref()?)))
}

/// The greatest number of entries that one holder has.
fn most_entries(inspections: &Inspections) -> usize {
    let entries_of = |(_, holder): (usize, &Holder)| {
        let same = named(inspections).filter(|(_, other)| other.is_same(holder));
        same.count()
    };
    named(inspections).map(entries_of).max().unwrap_or(0)
}
