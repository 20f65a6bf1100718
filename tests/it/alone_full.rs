//! A failover of Redis with many locks, which waits for the default recovery pause. It needs many
//! round trips within one time limit, so no other program may run at the same time.
#![cfg(all(feature = "fred", feature = "redis", unix))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod failover;
#[allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "each test target needs a part"
)]
mod support;

use tokio::sync::Mutex;

/// The tests take turns, because they share the machine and the threads of the library.
static ALONE: Mutex<()> = Mutex::const_new(());
