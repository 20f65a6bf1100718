//! Locks on real servers of MongoDB.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod collection;
mod conformance;
mod deployment;
mod failover;
mod members;
mod requests;
mod security;
mod support;
mod urls;
