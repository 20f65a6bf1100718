//! A row that describes a lock.

use std::time::Duration;

use lock_core::{BackendError, FencingToken, Holder, Owner};
use tokio_postgres::{Error, Row};

use crate::error::request_failed;

/// The first columns of each answer about a lock.
pub(crate) struct Found<'a> {
    pub(crate) token: FencingToken,
    /// `None` if the asker is the owner now.
    pub(crate) owner: Option<&'a [u8]>,
    remaining: Duration,
}

impl<'a> Found<'a> {
    pub(crate) fn read(row: &'a Row) -> Result<Self, BackendError> {
        Self::try_read(row).map_err(|error| request_failed(error).into())
    }

    fn try_read(row: &'a Row) -> Result<Self, Error> {
        // A grant may have only the token.
        let (owner, remaining): (_, Option<i64>) = match row.len() {
            1 => (None, None),
            _ => (row.try_get(1)?, row.try_get(2)?),
        };
        let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
        Ok(Self {
            token: FencingToken::new(unsigned(row.try_get(0)?)),
            owner,
            remaining: Duration::from_micros(unsigned(remaining.unwrap_or_default())),
        })
    }

    pub(crate) fn holder(&self) -> Holder {
        let owner = self.owner.and_then(|owner| std::str::from_utf8(owner).ok());
        let label = owner.and_then(Owner::label_in).map(str::to_owned);
        Holder::new()
            .with_label(label)
            .with_remaining(Some(self.remaining))
            .with_fencing(Some(self.token))
            .with_id(owner.map(Owner::id_of))
    }
}
