//! The conformance suite on memory, files, redis-rs, fred and PostgreSQL.
//!
//! `scripts/test` runs this program first. It has no TLS and no optional feature of a store, so
//! that it builds quickly. The other stores run the suite in their own packages.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "tests"
)]

#[cfg(unix)]
mod files;
#[cfg(unix)]
mod fred;
mod memory;
#[cfg(unix)]
mod postgres;
#[cfg(unix)]
mod redis_rs;
