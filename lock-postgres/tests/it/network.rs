//! The deployment cases of lock-testkit.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod on_sqlx;
mod servers;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
