//! Tests on real PostgreSQL servers, which they start.
#![cfg(unix)]
#![cfg_attr(
    not(all(feature = "deadpool", feature = "tls")),
    allow(dead_code, reason = "some tests need these features")
)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod batches;
mod begin_checked;
mod check;
mod combining;
mod connections;
mod contention;
mod databases;
mod diagnosis;
mod disk;
mod hosted;
mod hosts;
mod latency;
mod logins;
mod migration;
mod neighbours;
mod parking;
mod queue;
mod recovery;
mod renewals;
mod schemas;
mod short_statements;
mod starvation;
mod support;
mod table;
