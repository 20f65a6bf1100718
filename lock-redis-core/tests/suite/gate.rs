//! The tests that are written for clusters, Sentinel, replicas, quorums, TLS and Valkey.

mod deployments;
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
