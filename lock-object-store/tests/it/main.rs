//! Tests on real servers, which they start, and on a bucket in memory.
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
mod endpoints;
mod files;
mod mock;
mod requests;
mod servers;
mod support;
mod urls;

use fixtures::bucket as server;
use support::*;

/// The target `full` has them.
const SKIPS_HEAVY_CASES: bool = true;
