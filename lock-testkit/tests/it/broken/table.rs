//! Which cases must reject which flaw.

use super::Flaw;

mod entries;
mod mending;
mod service;
mod shared;

/// A flaw, and the cases that must reject it.
pub(crate) type Row = (Flaw, &'static [&'static str]);

/// All rows, in the order of [`Flaw`].
pub(crate) const TABLE: &[&[Row]] = &[
    entries::ENTRIES,
    service::SERVICE,
    shared::SHARED,
    mending::MENDING,
];
