//! A row that describes a lock.

use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::Owner;
use lock_core::fencing::FencingToken;

use crate::row::Row;

/// The first four columns of each result row that describes a lock.
pub(super) struct Found {
    pub(super) token: FencingToken,
    /// `None` if the lock has no entry.
    pub(super) owner: Option<Vec<u8>>,
    remaining: Duration,
    others: u32,
}

impl Found {
    pub(super) fn read(row: &Row) -> Self {
        Self {
            token: FencingToken::new(row.unsigned(0)),
            owner: row.bytes(1),
            remaining: Duration::from_micros(row.unsigned(2)),
            others: u32::try_from(row.unsigned(3)).unwrap_or(u32::MAX),
        }
    }

    pub(super) fn holder(&self) -> Option<Holder> {
        let owner = std::str::from_utf8(self.owner.as_ref()?).ok();
        let holder = Holder::new()
            .with_label(owner.and_then(Owner::label_in).map(str::to_owned))
            .with_remaining(Some(self.remaining))
            .with_fencing(Some(self.token))
            .with_others(self.others)
            .with_id(owner.map(Owner::id_of));
        Some(holder)
    }
}
