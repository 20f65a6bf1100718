//! Many locks that must be renewed in time, so no other program may run at the same time. These
//! tests take too long for the gate.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod bursts;
mod capacity;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod sqlx_latency;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use tokio::sync::Mutex;

/// The tests take turns, because they share the machine and the threads of the library.
static ALONE: Mutex<()> = Mutex::const_new(());
