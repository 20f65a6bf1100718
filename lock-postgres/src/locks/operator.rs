//! For operators: taking a lock from its holders, and listing locks.

use lock_core::{BackendError, Forced, Holder, LockKey};

use super::releases::{message, waking};
use super::{Found, Store};
use crate::connections::Route;
use crate::database::WAITS;
use crate::driver::Row;
use crate::statement;
use crate::statement::Argument::{Bytes, Number};

impl Store {
    pub(crate) async fn force(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        // A table with hidden rows would look as if all locks were free.
        self.database.examine().await?;
        let rows = waking(|wakes| {
            let arguments = vec![key.into(), message(key, wakes)];
            self.database
                .run_on_row(&statement::FORCE, arguments, WAITS)
        });
        let rows = rows.await?;
        // The row has the new token already.
        Ok(rows.first().map(Found::read).and_then(|found| {
            let holder = found.holder()?.with_fencing(None);
            Some(Forced::new(holder, Some(found.token)))
        }))
    }

    pub(crate) async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        self.database.examine().await?;
        let at_most = i64::try_from(at_most).unwrap_or(i64::MAX);
        let arguments = vec![Bytes(prefix.to_owned()), Number(at_most)];
        let rows = self.database.run(Route::Own, &statement::LIST, arguments);
        let lock = |row: &Row| {
            // Another program may have locks that are not text.
            let key = row.text(4)?;
            let name = key.strip_prefix(prefix).unwrap_or_default();
            // The prefix may be a whole key.
            let key = LockKey::with_prefix(prefix, name).or_else(|_| LockKey::new(key));
            Some((key.ok()?, Found::read(row).holder()?))
        };
        Ok(rows.await?.iter().filter_map(lock).collect())
    }
}
