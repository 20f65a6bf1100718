//! Releases that no caller waits for.

pub(crate) mod abandoned;
pub(crate) mod cleanup;
pub(crate) mod limiter;
pub(crate) mod pending;
