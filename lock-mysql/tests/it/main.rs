//! Locks on a real server of MariaDB or MySQL.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod check;
mod failover;
mod latency;
mod mistakes;
mod operations;
mod plugins;
mod queue;
mod recovery;
mod rejections;
mod settings;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
#[cfg(feature = "tls-ring")]
mod tls;
mod urls;
