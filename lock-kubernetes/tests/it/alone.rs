//! Many locks and elections, which need the whole capacity of the server.
#![cfg(all(unix, feature = "client"))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod capacity;

use fixtures::cluster as server;
