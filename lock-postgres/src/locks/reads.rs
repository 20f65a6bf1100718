//! Reads of locks. Concurrent reads share a statement.
//!
//! A read joins only a batch that is not sent yet, so it sees every change that was committed
//! before it began.

use std::sync::Arc;
use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::force::{Age, HolderDetails, LockDetails, WaiterDetails};
use lock_core::backend::kit::Batches;
use lock_core::backend::{BackendError, LockKey};

use super::{Found, Store};
use crate::connections::Route;
use crate::database::Database;
use crate::error::unexpected_answer;
use crate::row::Row;
use crate::statement::{self, Argument, Layout, Statement};

/// The open batches of one kind of read.
pub(super) type Reads<T> = Batches<(), LockKey, T>;

/// A result for each key of a batch, in their order.
type Results<T> = Vec<Result<T, BackendError>>;

impl Store {
    pub(crate) async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let send = |database: Arc<Database>, (), keys: Vec<LockKey>| async move {
            for_each_key(&keys, inspect_together(&database, &keys).await)
        };
        let row = self.read(&self.inspections, key, send).await?;
        let may_be_blocked = row.is_true(5);
        if may_be_blocked {
            // Ignore errors, because a read-only user cannot look up the blockers.
            let blockers = self.blockers(key).await.ok().flatten();
            return Ok(blockers.map(|blockers| blockers.holder()));
        }
        Ok(Found::read(&row).holder())
    }

    pub(crate) async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let send = |database: Arc<Database>, (), keys: Vec<LockKey>| async move {
            for_each_key(&keys, details_together(&database, &keys).await)
        };
        let mut details = self.read(&self.details, key, send).await?;
        if details.holders.is_empty() {
            let holder = self.inspect(key).await?;
            let blocked = holder.filter(|holder| holder.blocker().is_some());
            details.holders = LockDetails::from_holder(blocked).holders;
        }
        Ok(details)
    }

    /// Reads `key` with `send`: immediately if no other read is pending, and otherwise in a batch.
    async fn read<T, F>(
        &self,
        batches: &Reads<T>,
        key: &LockKey,
        send: fn(Arc<Database>, (), Vec<LockKey>) -> F,
    ) -> Result<T, BackendError>
    where
        T: Send + 'static,
        F: Future<Output = Results<T>> + Send + 'static,
    {
        let pending = batches.begin();
        // The task of a batch could not tell a caller that times out why there is no connection.
        self.database.connections.ready().await?;
        if pending.expects_other_reads(key)
            && let Some(result) = batches.join((), key.clone(), &self.database, send)
        {
            return result.await;
        }
        let mut results = send(Arc::clone(&self.database), (), vec![key.clone()]).await;
        results.pop().ok_or_else(unexpected_answer)?
    }
}

/// Returns the row of `sql/inspect.sql` for each of `keys`.
async fn inspect_together(database: &Database, keys: &[LockKey]) -> Result<Vec<Row>, BackendError> {
    let layout = database.layout().await?;
    let rows = run(database, &statement::INSPECT, keys).await?;
    let may_have_changed = rows.iter().any(|row| row.is_true(4));
    if may_have_changed && database.read_layout().await? != layout {
        return run(database, &statement::INSPECT, keys).await;
    }
    Ok(rows)
}

async fn details_together(
    database: &Database,
    keys: &[LockKey],
) -> Result<Vec<LockDetails>, BackendError> {
    let has_queues = database.current_layout().await? == Layout::Migrated;
    let mut locks = vec![LockDetails::new(Vec::new(), has_queues.then(Vec::new)); keys.len()];
    for row in run(database, &statement::DETAILS, keys).await? {
        let index = usize::try_from(row.unsigned(7)).unwrap_or(usize::MAX);
        add_row(locks.get_mut(index).ok_or_else(unexpected_answer)?, &row);
    }
    Ok(locks)
}

/// Adds the holder or the waiter in a row of `sql/details.sql`.
fn add_row(lock: &mut LockDetails, row: &Row) {
    let found = Found::read(row);
    let at_most = Some(u32::try_from(row.unsigned(4)).unwrap_or(u32::MAX));
    let now = row.unsigned(5);
    let passed = Duration::from_micros(now.saturating_sub(row.unsigned(6)));
    let passed = row.number(6).map(|_| passed);
    if let Some(holder) = found.holder() {
        // An exclusive entry stores no grant timestamp, but its token is that timestamp.
        let age = passed.map(Age::exactly).or(Age::of_token(found.token, now));
        lock.holders.push(HolderDetails::new(holder, age, at_most));
    } else if let Some(waiters) = &mut lock.waiters {
        waiters.push(WaiterDetails::new(passed, at_most));
    }
}

async fn run(
    database: &Database,
    statement: &'static Statement,
    keys: &[LockKey],
) -> Result<Vec<Row>, BackendError> {
    let arguments = vec![Argument::array(keys, |key| key.into())];
    Ok(database.run(Route::Any, statement, arguments).await?)
}

/// Gives each key its own value, or the error of the whole batch.
fn for_each_key<T>(keys: &[LockKey], values: Result<Vec<T>, BackendError>) -> Results<T> {
    let error = match values {
        Ok(values) if values.len() == keys.len() => return values.into_iter().map(Ok).collect(),
        Ok(_) => unexpected_answer(),
        Err(error) => error,
    };
    keys.iter().map(|_| Err(error.clone())).collect()
}
