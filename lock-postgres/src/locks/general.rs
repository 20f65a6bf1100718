//! The general statement for attempts. It batches all attempts that are ready for one key.

use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::{BackendError, LockKey, Owner};
use lock_core::fencing::FencingToken;

use super::blockers::Blockers;
use super::{Found, Store};
use crate::connections::Route;
use crate::database::WAITS;
use crate::error::{row_is_locked, unexpected_answer};
use crate::row::Row;
use crate::statement;
use crate::statement::Argument::{self, Number};

/// How many times an attempt waits for a locked row. After that the lock is busy.
const WAITS_OF_ATTEMPT: u32 = 3;

/// What the attempts of one statement have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Group {
    pub(super) route: Route,
    pub(super) at_most: u32,
    pub(super) channel: u32,
    /// The old and the new owner, so that each hand-over is sent alone.
    pub(super) hand_over: Option<(Owner, Owner)>,
}

pub(super) struct Try {
    pub(super) owner: Owner,
    pub(super) ttl: Duration,
    pub(super) place: i64,
    pub(super) silence: Duration,
}

#[derive(Clone)]
pub(super) enum Outcome {
    Granted(FencingToken),
    Busy {
        holder: Holder,
        /// The server's time in microseconds.
        now: u64,
        /// The delay until the next attempt.
        recheck: Duration,
        /// The number of waiters ahead in the queue.
        ahead: u64,
    },
    /// The lock is held, and another transaction keeps its row locked.
    Locked(Holder),
}

impl Store {
    pub(super) async fn try_all(
        &self,
        key: &LockKey,
        group: &Group,
        tries: Vec<Try>,
    ) -> Result<Vec<Outcome>, BackendError> {
        // Duplicates of an attempt share its result.
        let mut different: Vec<_> = tries.iter().collect();
        different.sort_by_key(|it| it.owner.expose());
        different.dedup_by_key(|it| it.owner.expose());
        let outcomes = self.try_different(key, group, &different).await?;
        let outcome = |one: &Try| {
            let index = different.partition_point(|it| it.owner.expose() < one.owner.expose());
            outcomes.get(index).cloned().ok_or_else(unexpected_answer)
        };
        tries.iter().map(outcome).collect()
    }

    async fn try_different(
        &self,
        key: &LockKey,
        group: &Group,
        tries: &[&Try],
    ) -> Result<Vec<Outcome>, BackendError> {
        let from = group.hand_over.as_ref().map(|(from, _)| from);
        let arguments = vec![
            key.into(),
            Argument::array(tries, |it| (&it.owner).into()),
            Argument::array(tries, |it| it.ttl.into()),
            Number(group.at_most.into()),
            Argument::array(tries, |it| Number(it.place)),
            Argument::array(tries, |it| it.silence.into()),
            from.into(),
            Number(group.channel.into()),
        ];
        // A lock with several holders can have room, so its locked row does not make it busy.
        let is_exclusive = group.at_most == 1 && from.is_none();
        let mut waits = if is_exclusive {
            WAITS_OF_ATTEMPT
        } else {
            WAITS
        };
        for _ in 0..WAITS {
            let rows = self.database.run_on_row(
                group.route,
                &statement::ATTEMPT,
                arguments.clone(),
                waits,
            );
            match rows.await {
                // This fails if the whole table is locked, which does not make a lock busy.
                Err(it) if it.is_conflict() && is_exclusive => match self.inspect(key).await? {
                    Some(holder) => return Ok(vec![Outcome::Locked(holder); tries.len()]),
                    None if waits == WAITS => break,
                    // The other transaction may not be a grant, or may never commit.
                    None => waits = WAITS,
                },
                // Another client has created the row at the same time.
                Ok(rows) if has(&rows, "overtaken") => {}
                Ok(rows) if has(&rows, "blocked") && from.is_some() => break,
                rows => return self.outcomes(key, &rows?).await,
            }
        }
        Err(row_is_locked())
    }

    async fn outcomes(&self, key: &LockKey, rows: &[Row]) -> Result<Vec<Outcome>, BackendError> {
        let mut blocker = None;
        // If the lock is stalled, the waiter in front may be blocked.
        if has(rows, "blocked") || has(rows, "stalled") {
            let blockers = self.blockers(key).await.ok().flatten();
            let unknown = || has(rows, "blocked").then(Blockers::unknown);
            blocker = blockers.or_else(unknown).map(|it| it.holder());
        }
        let outcome = |row: &Row| {
            let found = Found::read(row);
            let holder = match row.text(4) {
                Some("granted") => return Ok(Outcome::Granted(found.token)),
                Some("blocked" | "stalled" | "busy") => blocker.clone().or(found.holder()),
                _ => return Err(unexpected_answer()),
            };
            Ok(Outcome::Busy {
                holder: holder.unwrap_or_default(),
                now: row.unsigned(5),
                recheck: Duration::from_micros(row.unsigned(6)),
                ahead: row.unsigned(7),
            })
        };
        rows.iter().map(outcome).collect()
    }
}

fn has(rows: &[Row], outcome: &str) -> bool {
    rows.iter().any(|row| row.text(4) == Some(outcome))
}
