//! The lock operations. Each is one statement. If another owner has the lock, a second statement
//! reads its entry.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::Role;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Busy, Capabilities, FencingRange, ForceRelease, Forced,
    Grant, Holder, LockBackend, LockKey, Owner, Ownership, Renew, RenewRequest, Wakeups,
};
use tokio_postgres::Row;

use crate::argument::Argument::{self, Array, Bytes, Flag, Number, Word};
use crate::backend::{PostgresBackend, Transport};
use crate::connections::Subject;
use crate::error::{Failure, request_failed, row_is_locked};
use crate::found::Found;
use crate::listener::payload;
use crate::statement::{self, Statement};

/// How many times a request waits for a row that is locked, for 50 ms each time. Other clients of
/// the lock keep its row locked until they have committed, which takes longer on a slow disk or a
/// busy machine.
const WAITS: u32 = 30;

/// The same for an attempt. After that it is busy: a transaction may be checking the lock.
const WAITS_OF_ATTEMPT: u32 = 3;

/// When to try again if the lock has come free since an attempt was refused.
const RECHECK: Duration = Duration::from_millis(2);

/// When to try again if the row stays locked.
const RECHECK_LOCKED: Duration = Duration::from_millis(100);

impl PostgresBackend {
    /// Runs a statement that locks the row of `key`, and waits for the row at most `waits` times.
    /// After each time, other requests get their turn on the connection.
    async fn run_on_row(
        &self,
        key: &LockKey,
        statement: &Statement,
        arguments: &[Argument<'_>],
        waits: u32,
    ) -> Result<Vec<Row>, Failure> {
        let mut more = 1..waits;
        loop {
            let answer = self.run(Subject::Key(key.as_str()), statement, arguments);
            let answer = answer.await;
            if !matches!(answer, Err(Failure::Locked)) || more.next().is_none() {
                return answer;
            }
        }
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for PostgresBackend {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let (key, owner) = (request.key, request.owner.expose().as_bytes());
        let mut arguments = vec![key.into(), request.owner.into(), request.ttl.into()];
        let (statement, waits) = match request.from {
            None => (&statement::ACQUIRE, WAITS_OF_ATTEMPT),
            Some(from) => {
                arguments.push(from.into());
                (&statement::HAND_OVER, WAITS)
            }
        };
        let busy = |recheck| Ok(Attempt::Busy(Busy::default().with_recheck(recheck)));
        let mut rows = match self.run_on_row(key, statement, &arguments, waits).await {
            Ok(rows) => rows,
            Err(Failure::Locked) if request.from.is_none() => {
                // This fails if the whole table is locked, which does not make a lock busy.
                self.inspect(key).await?;
                return busy(RECHECK_LOCKED);
            }
            Err(failure) => return Err(failure.into()),
        };
        if rows.is_empty() && request.from.is_none() {
            arguments.truncate(1);
            let holder = self.run(Subject::Key(key.as_str()), &statement::INSPECT, &arguments);
            rows = holder.await?;
        }
        match rows.first() {
            None if request.from.is_none() => busy(RECHECK),
            // There is no entry to take over.
            None => Ok(Attempt::Busy(Busy::default())),
            Some(row) => {
                let found = Found::read(row)?;
                if found.owner.is_none_or(|found| found == owner) {
                    // One token only: the check in a transaction cannot tell two holders apart that
                    // share a grant.
                    let tokens = FencingRange::new(found.token, found.token);
                    return Ok(Attempt::Granted(Grant::new(Some(tokens))));
                }
                Ok(Attempt::Busy(Busy::new(found.holder())))
            }
        }
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        if renewals.is_empty() {
            return Vec::new();
        }
        let all = renewals.iter();
        let arguments = [
            Array(all.clone().map(|one| one.key.into()).collect()),
            Array(all.clone().map(|one| one.owner.into()).collect()),
            Array(all.clone().map(|one| one.ttl.into()).collect()),
            Array(all.map(|one| Flag(one.how == Renew::Exactly)).collect()),
        ];
        // Skipping locked rows at once would fail renewals that only meet another client's attempt.
        // So a row that stays locked delays the others once, by 50 ms.
        let mut answer = self
            .run(Subject::Renewals, &statement::RENEW, &arguments)
            .await;
        if let Err(Failure::Locked) = answer {
            answer = self
                .run(Subject::Renewals, &statement::RENEW_OTHERS, &arguments)
                .await;
        }
        match answer {
            Ok(rows) => rows.iter().map(ownership).collect(),
            Err(failure) => {
                let error = BackendError::from(failure);
                renewals.iter().map(|_| Err(error.clone())).collect()
            }
        }
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        let payload = payload(key);
        let arguments = [key.into(), owner.into(), Word(&payload)];
        let rows = self.run_on_row(key, &statement::RELEASE, &arguments, WAITS);
        if !rows.await?.is_empty() {
            return Ok(Ownership::Held);
        }
        match self.inspect(key).await? {
            Some(holder) if holder.id != Some(Owner::id_of(owner.expose())) => Ok(Ownership::Taken),
            // An entry of this owner is a grant since then.
            _ => Ok(Ownership::Absent),
        }
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let arguments = [key.into()];
        let rows = self.run(Subject::Key(key.as_str()), &statement::INSPECT, &arguments);
        let rows = rows.await?;
        let found = rows.first().map(Found::read).transpose()?;
        Ok(found.map(|found| found.holder()))
    }

    /// Waiters are served in any order, and a lock has one holder.
    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_fencing(true)
            .with_wakeups(self.listener.is_some())
            .with_hand_over(true)
            .with_any_ttl(true)
            .with_survives_restart(self.survives_restart)
            .with_any_runtime(matches!(self.transport, Transport::Own(_)))
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        let listener = self.listener.clone()?;
        Some(Arc::new(listener))
    }

    /// Without the database: two databases of one server fail together.
    fn address(&self) -> Option<String> {
        let Transport::Own(connections) = &self.transport else {
            return None;
        };
        Some(connections.server.to_string())
    }

    async fn role(&self, _: &LockKey) -> Result<Role, BackendError> {
        Ok(Role::default())
    }

    async fn idle(&self) {}
}

/// The answer to one renewal.
fn ownership(row: &Row) -> Result<Ownership, BackendError> {
    match row.try_get(0) {
        Ok("held") => Ok(Ownership::Held),
        Ok("absent") => Ok(Ownership::Absent),
        Ok("taken") => Ok(Ownership::Taken),
        Ok(_) => Err(row_is_locked()),
        Err(error) => Err(request_failed(error).into()),
    }
}

#[async_trait]
impl ForceRelease for PostgresBackend {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        let payload = payload(key);
        let arguments = [key.into(), Word(&payload)];
        let rows = self.run_on_row(key, &statement::FORCE, &arguments, WAITS);
        let rows = rows.await?;
        let Some(found) = rows.first().map(Found::read).transpose()? else {
            return Ok(None);
        };
        // The row has the new token already.
        let holder = found.holder().with_fencing(None);
        Ok(Some(Forced::new(holder, Some(found.token))))
    }

    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let at_most = i64::try_from(at_most).unwrap_or(i64::MAX);
        let arguments = [Bytes(prefix), Number(at_most)];
        let rows = self.run(Subject::List, &statement::LIST, &arguments);
        let mut locks = Vec::new();
        for row in rows.await? {
            let key: &[u8] = row.try_get(3).map_err(request_failed)?;
            // Another program may have locks that are not text.
            let Ok(key) = std::str::from_utf8(key) else {
                continue;
            };
            let name = key.strip_prefix(prefix).unwrap_or_default();
            // The prefix may be a whole key.
            if let Ok(key) = LockKey::with_prefix(prefix, name).or_else(|_| LockKey::new(key)) {
                locks.push((key, Found::read(&row)?.holder()));
            }
        }
        Ok(locks)
    }
}
