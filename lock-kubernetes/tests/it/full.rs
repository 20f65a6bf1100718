//! The conformance suite with its heavy cases and a restart of the server.
#![cfg(all(unix, feature = "client"))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod conformance;
mod upgrade;

use fixtures::cluster as server;

const SKIPS_HEAVY_CASES: bool = false;
