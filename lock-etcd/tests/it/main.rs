//! Locks on real servers of etcd.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a test"
)]

mod condition;
mod conformance;
mod etcdctl;
mod hosts;
mod kept;
mod keys;
mod late_copies;
mod latency;
mod members;
mod queue;
mod requests;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
#[cfg(feature = "tls-ring")]
mod tls;
mod users;
