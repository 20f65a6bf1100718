//! Releases, and waiters that leave the queue. Those that are ready together share a statement.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lock_core::{BackendError, LockKey, Owner, Ownership};

use super::{Store, failed_together, ownership};
use crate::connections::Route;
use crate::database::{Database, WAITS};
use crate::error::{Failure, code, row_is_locked};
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
        let key = &request.key;
        if !pending.is_alone()
            && !self.releases_by_key.is_busy(key)
            && let Some(answer) = self
                .releases
                .join((), request.clone(), &self.database, together)
            && let Some(ownership) = answer.await?
        {
            return Ok(ownership);
        }
        let send = |requests| self.remove_all(key, requests);
        self.releases_by_key
            .run((key, ()), request.clone(), Duration::MAX, send)
            .await
    }

    async fn remove_all(
        &self,
        key: &LockKey,
        requests: Vec<Request>,
    ) -> Result<Vec<Ownership>, BackendError> {
        let run = |wakes, waits| {
            let arguments = arguments(&requests, wakes);
            self.database
                .run_on_row(&statement::RELEASE, arguments, waits)
        };
        let rows = match self.free(&requests).await {
            Ok(true) => return Ok(vec![Ownership::Held]),
            Ok(false) => run(true, 1).await,
            Err(failure) => Err(failure),
        };
        let rows = match rows {
            // The server's one lock for `NOTIFY` may be busy, or its queue of messages full.
            // Neither may keep the lock from being released.
            Err(failure) if failure.is_conflict() || failure.has_code(code::LIMIT_EXCEEDED) => {
                let rows = run(false, WAITS - 1).await?;
                if requests.iter().any(|request| request.wakes) {
                    self.wake(key).await;
                }
                rows
            }
            rows => rows?,
        };
        rows.iter()
            .map(|row| ownership(row)?.ok_or_else(row_is_locked))
            .collect()
    }

    /// Sends the short statement, if it probably fits. Returns whether it has released the lock.
    async fn free(&self, requests: &[Request]) -> Result<bool, Failure> {
        let [
            Request {
                key,
                owner: Some(owner),
                wakes: true,
                ..
            },
        ] = requests
        else {
            return Ok(false);
        };
        if !self.is_migrated() || !self.expects_short_release.swap(false, Ordering::Relaxed) {
            return Ok(false);
        }
        let arguments = vec![key.into(), owner.into(), message(key, true)];
        let rows = self.database.run(Route::Any, &statement::FREE, arguments);
        let is_released = !rows.await?.is_empty();
        self.expects_short_release
            .store(is_released, Ordering::Relaxed);
        Ok(is_released)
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
