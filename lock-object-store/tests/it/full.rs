//! The conformance suite with its heavy cases.
#![cfg(all(unix, feature = "azure", feature = "gcs", feature = "s3"))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod conformance;

use fixtures::bucket as server;

const SKIPS_HEAVY_CASES: bool = false;
