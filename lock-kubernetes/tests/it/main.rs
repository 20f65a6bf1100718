//! Tests on a real kube-apiserver, which they start.
#![cfg(all(unix, feature = "client"))]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests"
)]

mod client_go;
mod common;
mod conformance;
mod files;
mod kubeconfig;
mod leases;
mod limits;
mod rights;
mod urls;

use fixtures::cluster as server;

/// The target `full` has them.
const SKIPS_HEAVY_CASES: bool = true;
