//! Releases, and waiters that leave the queue. Those that are ready together share a statement.

use std::slice;
use std::sync::Arc;

use lock_core::{BackendError, LockKey, Owner, Ownership};

use super::{Store, failed_together, ownership};
use crate::connections::Route;
use crate::database::{Database, WAITS};
use crate::error::{code, row_is_locked, unexpected_answer};
use crate::listener::payload;
use crate::statement;
use crate::statement::Argument::{self, Number, Word};

#[derive(Clone)]
pub(super) struct Request {
    key: LockKey,
    owner: Option<Owner>,
    /// 0 for a release.
    place: i64,
    wakes: bool,
}

impl Store {
    pub(crate) async fn release(
        &self,
        key: &LockKey,
        owner: &Owner,
        wakes: bool,
    ) -> Result<Ownership, BackendError> {
        let (key, owner, place) = (key.clone(), Some(owner.clone()), 0);
        self.remove(Request {
            key,
            owner,
            place,
            wakes,
        })
        .await
    }

    pub(crate) async fn leave(&self, key: &LockKey, place: i64) -> Result<(), BackendError> {
        let (key, owner) = (key.clone(), None);
        self.remove(Request {
            key,
            owner,
            place,
            wakes: true,
        })
        .await
        .map(drop)
    }

    async fn remove(&self, request: Request) -> Result<Ownership, BackendError> {
        let pending = self.releases.begin();
        self.database.ready().await?;
        if !pending.is_alone()
            && let Some(answer) = self
                .releases
                .join((), request.clone(), &self.database, together)
            && let Some(ownership) = answer.await?
        {
            return Ok(ownership);
        }
        let run = |wakes, waits| {
            let arguments = arguments(slice::from_ref(&request), wakes);
            self.database
                .run_on_row(&statement::RELEASE, arguments, waits)
        };
        let rows = match run(true, 1).await {
            // The server's one lock for `NOTIFY` may be busy, or its queue of messages full.
            // Neither may keep the lock from being released.
            Err(failure) if failure.is_conflict() || failure.has_code(code::LIMIT_EXCEEDED) => {
                let rows = run(false, WAITS - 1).await;
                if rows.is_ok() && request.wakes {
                    self.wake(&request.key).await;
                }
                rows
            }
            rows => rows,
        };
        let row = rows?.pop().ok_or_else(unexpected_answer)?;
        ownership(&row)?.ok_or_else(row_is_locked)
    }
}

/// Sends a batch. A row that another transaction has locked is left out, and delays no other.
async fn together(
    database: Arc<Database>,
    (): (),
    requests: Vec<Request>,
) -> Vec<Result<Option<Ownership>, BackendError>> {
    let arguments = arguments(&requests, true);
    match database
        .run(Route::Any, &statement::RELEASE_UNLOCKED, arguments)
        .await
    {
        Err(failure) if failure.has_code(code::LIMIT_EXCEEDED) => vec![Ok(None); requests.len()],
        Ok(rows) => rows.iter().map(ownership).collect(),
        Err(failure) => failed_together(failure, requests.len()),
    }
}

fn arguments(requests: &[Request], wakes: bool) -> Vec<Argument> {
    vec![
        Argument::array(requests, |one| (&one.key).into()),
        Argument::array(requests, |one| one.owner.as_ref().into()),
        Argument::array(requests, |one| Number(one.place)),
        Argument::array(requests, |one| message(&one.key, wakes && one.wakes)),
    ]
}

/// The payload of the message for the waiters of `key`.
fn message(key: &LockKey, wakes: bool) -> Argument {
    Word(if wakes { payload(key) } else { String::new() })
}
