//! Repairs a table that exists, but is unusable or open to strangers.

use lock_core::backend::BackendError;

use crate::connections::Route;
use crate::database::Database;
use crate::error::code;
use crate::statement;

const ADD_KEY: &str = include_str!("../sql/add_key.sql");

/// Unlike the migration, this does not lock the table.
const REVOKE: &str = concat!("DO $$ BEGIN\n", include_str!("../sql/revoke.sql"), "END $$");

/// The row of `sql/defects.sql`.
#[derive(Default)]
pub(crate) struct Defects {
    /// A restore adds the primary key last, so an interrupted one leaves the table without it.
    pub(crate) lacks_key: bool,
    /// Whether the roles of Supabase's HTTP API have permissions that this user can revoke.
    is_exposed: bool,
}

impl Database {
    /// Finds no defect if the user may not read the catalog.
    pub(crate) async fn defects(&self) -> Result<Defects, BackendError> {
        let rows = match self.run(Route::Any, &statement::DEFECTS, Vec::new()).await {
            Err(failure) if failure.has_code(code::INSUFFICIENT_PRIVILEGE) => Vec::new(),
            rows => rows?,
        };
        Ok(rows.first().map_or_else(Defects::default, |row| Defects {
            lacks_key: row.is_true(0),
            is_exposed: row.is_true(1),
        }))
    }

    /// A step also fails if another client has just made the same change, which is no error.
    pub(super) async fn repair(&self) -> Result<(), BackendError> {
        let defects = self.defects().await?;
        let table = self.texts.table();
        if defects.is_exposed
            && let Err(error) = self.change(&table, REVOKE, "migrate").await
            && self.defects().await?.is_exposed
        {
            return Err(error);
        }
        if defects.lacks_key
            && let Err(error) = self.change(&table, ADD_KEY, "migrate").await
            && self.defects().await?.lacks_key
        {
            return Err(error);
        }
        Ok(())
    }
}
