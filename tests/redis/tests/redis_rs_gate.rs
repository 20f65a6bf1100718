//! Clusters, Sentinel, replicas, quorums, TLS and Valkey, with redis-rs.
#![cfg(unix)]

mod redis_rs {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
}
mod deployment_logic;
mod deployments;
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use redis_rs::client;
