//! Tests of lock-testkit.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod broken;
mod busy_client;
mod conformance;
mod faulty;
mod gaps;
#[cfg(target_os = "linux")]
mod nemesis;
#[cfg(unix)]
mod processes;
mod promises;
#[cfg(unix)]
mod proxy;
mod scripted;
#[cfg(unix)]
mod server;
#[cfg(unix)]
mod summary;
mod tcp_proxy;
mod threaded;
mod turns;
mod verdicts;
