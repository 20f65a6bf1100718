//! The deployment cases of lock-testkit.
#![cfg(all(unix, feature = "azure", feature = "gcs", feature = "s3"))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

#[allow(dead_code, reason = "each test target needs a part")]
mod support;
mod with_proxies;

use fixtures::bucket as server;
use support::*;
