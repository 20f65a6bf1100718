//! Transactions that have checked a lock, and block its next holder.

use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::{BackendError, LockKey};

use super::Store;
use crate::connections::Route;
use crate::error::{Failure, code};
use crate::row::Row;
use crate::statement;
use crate::statement::Argument::{Number, Word};

/// How many times a blocked lock is polled after its transactions were told to terminate, and the
/// delay between the polls.
const MAX_POLLS: u32 = 100;
const PAUSE: Duration = Duration::from_millis(50);

/// The transactions that are known to block a lock. It is blocked even if none is known.
pub(super) struct Blockers(Vec<Transaction>);

struct Transaction {
    process: i64,
    id: u32,
    user: String,
    application: String,
}

impl Transaction {
    fn read(row: &Row) -> Option<Self> {
        Some(Self {
            process: row.number(1)?,
            id: row.text(2)?.parse().ok()?,
            user: row.text(3).unwrap_or_default().to_owned(),
            application: row.text(4).unwrap_or_default().to_owned(),
        })
    }
}

impl Blockers {
    pub(super) const fn unknown() -> Self {
        Self(Vec::new())
    }

    pub(super) fn holder(&self) -> Holder {
        let blocker = "a transaction that has checked the lock and is still open";
        let Some((first, others)) = self.0.split_first() else {
            return Holder::new().with_blocker(blocker);
        };
        let (process, user, application) = (first.process, &first.user, &first.application);
        let more = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Holder::new().with_blocker(format!(
            "{blocker} (process {process}, user {user:?}, application {application:?}){more}"
        ))
    }
}

impl Store {
    /// Returns `None` if the lock has an entry, or nothing blocks it.
    pub(super) async fn blockers(&self, key: &LockKey) -> Result<Option<Blockers>, Failure> {
        let rows = self
            .database
            .run_on_row(Route::Any, &statement::BLOCKERS, vec![key.into()], 3);
        let rows = rows.await?;
        let Some(first) = rows.first() else {
            return Ok(None);
        };
        // If both readings of the row name transactions, one of them is a coincidence.
        if rows.iter().any(|row| row.number(0) != first.number(0)) {
            return Ok(Some(Blockers::unknown()));
        }
        Ok(Some(Blockers(
            rows.iter().filter_map(Transaction::read).collect(),
        )))
    }

    pub(crate) async fn end_blockers(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.database.layout().await?;
        let Some(blockers) = self.blockers(key).await? else {
            return Ok(None);
        };
        if blockers.0.is_empty() {
            return Err(BackendError::permanent(
                "the transaction that blocks the lock is not known: look for it in \
                 pg_stat_activity and pg_prepared_xacts",
            ));
        }
        for Transaction { process, id, .. } in &blockers.0 {
            let arguments = vec![Number(*process), Word(id.to_string())];
            match self
                .database
                .run(Route::Any, &statement::TERMINATE, arguments)
                .await
            {
                Err(failure) if failure.has_code(code::INSUFFICIENT_PRIVILEGE) => {
                    let cause = BackendError::from(failure);
                    return Err(BackendError::permanent(format!(
                        "cannot end the transaction of process {process}: {cause}: \
                         connect as the user of that transaction, or as a member of \
                         pg_signal_backend"
                    )));
                }
                ended => drop(ended?),
            }
        }
        for _ in 0..MAX_POLLS {
            if self.blockers(key).await?.is_none() {
                return Ok(Some(blockers.holder()));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(BackendError::unknown(
            "termination of the blocking transaction was requested, but the lock is still blocked",
        ))
    }
}
