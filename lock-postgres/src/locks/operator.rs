//! Forced releases, revocations and lock listings, for operators.

use lock_core::Holder;
use lock_core::backend::force::{ForceCondition, ForceOutcome, Forced, ForcedHolders};
use lock_core::backend::kit::JobKeys;
use lock_core::backend::{BackendError, LockKey};
use lock_core::fencing::FencingToken;

use super::{Found, Store};
use crate::connections::Route;
use crate::database::WAITS;
use crate::listener::payload;
use crate::row::Row;
use crate::statement::Argument::{Bytes, Number, Word};
use crate::statement::{self, Statement};

impl Store {
    pub(crate) async fn force(
        &self,
        key: &LockKey,
        wakes: bool,
    ) -> Result<Option<Forced>, BackendError> {
        // A table with hidden rows would look as if all locks were free.
        self.database.read_layout().await?;
        let rows = self
            .database
            .run_on_row(Route::Any, &statement::FORCE, vec![key.into()], WAITS)
            .await?;
        if wakes && !rows.is_empty() {
            self.wake(key).await;
        }
        // The row has the new token already.
        Ok(rows.first().map(Found::read).and_then(|found| {
            let holder = found.holder()?.with_fencing(None);
            Some(Forced::new(holder, Some(found.token)))
        }))
    }

    pub(crate) async fn force_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
        wakes: bool,
    ) -> Result<ForceOutcome, BackendError> {
        let outcome = self
            .change_chosen(&statement::FORCE_IF, key, condition)
            .await?;
        if wakes && matches!(outcome, ForceOutcome::Released(_)) {
            self.wake(key).await;
        }
        Ok(outcome)
    }

    pub(crate) async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        self.change_chosen(&statement::REVOKE_HOLDERS, key, condition)
            .await
    }

    /// Runs a statement that changes the entries that match `condition`.
    async fn change_chosen(
        &self,
        statement: &'static Statement,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        self.database.read_layout().await?;
        let label = condition.label.as_ref().map(|label| format!(":{label}"));
        let token = condition.token.map(|token| token.to_string());
        let arguments = vec![
            key.into(),
            Bytes(label.unwrap_or_default()),
            Word(token.unwrap_or_default()),
        ];
        let rows = self
            .database
            .run_on_row(Route::Any, statement, arguments, WAITS)
            .await?;
        let holders = |is_ended| {
            let rows = rows.iter().filter(move |row| row.is_true(4) == is_ended);
            rows.filter_map(|row| Found::read(row).holder())
        };
        let (ended, others): (Vec<_>, _) = (holders(true).collect(), holders(false).count());
        if ended.is_empty() {
            let more = u32::try_from(others.saturating_sub(1)).unwrap_or(u32::MAX);
            let longest = holders(false).max_by_key(|holder| holder.remaining);
            let longest = longest.map(|holder| holder.with_others(more));
            return Ok(longest.map_or(ForceOutcome::Free, ForceOutcome::NoMatch));
        }
        let reserved = rows
            .first()
            .filter(|row| others == 0 && row.number(5).is_some());
        let reserved = reserved.map(|row| FencingToken::new(row.unsigned(5)));
        Ok(ForceOutcome::Released(ForcedHolders::new(
            ended, others, reserved,
        )))
    }

    /// Notifies the waiters in a separate transaction that writes nothing. A transaction that waits
    /// for a standby would block every `NOTIFY` on the server. If this fails, waiters find the lock
    /// free at their next poll.
    pub(super) async fn wake(&self, key: &LockKey) {
        let arguments = vec![Word(payload(key))];
        let _ = self
            .database
            .run(Route::Any, &statement::WAKE, arguments)
            .await;
    }

    pub(crate) async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        self.database.read_layout().await?;
        let at_most = i64::try_from(at_most).unwrap_or(i64::MAX);
        let arguments = vec![Bytes(prefix.to_owned()), Number(at_most)];
        let rows = self.database.run(Route::Own, &statement::LIST, arguments);
        let lock = |row: &Row| {
            let key = row.key(4)?;
            let name = key.strip_prefix(prefix).unwrap_or_default();
            // The prefix may be a whole key.
            let key = LockKey::with_prefix(prefix, name).or_else(|_| LockKey::new(key));
            Some((key.ok()?, Found::read(row).holder()?))
        };
        Ok(rows.await?.iter().filter_map(lock).collect())
    }

    pub(crate) async fn list_jobs(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<LockKey>, BackendError> {
        self.database.read_layout().await?;
        let (mut jobs, mut last) = (JobKeys::new(prefix, at_most), String::new());
        // A job has several keys, so one page may not be enough.
        while !jobs.is_full() {
            let texts = [prefix, JobKeys::MARK, &last].map(|it| Bytes(it.to_owned()));
            let page = Number(i64::try_from(at_most).unwrap_or(i64::MAX));
            let arguments = texts.into_iter().chain([page]).collect();
            let rows = self.database.run(Route::Own, &statement::NOTES, arguments);
            let rows = rows.await?;
            let keys: Vec<_> = rows.iter().filter_map(|row| row.key(0)).collect();
            jobs.extend(&keys);
            match keys.last().filter(|_| rows.len() == at_most) {
                Some(key) => last.clone_from(key),
                None => break,
            }
        }
        Ok(jobs.finish())
    }
}
