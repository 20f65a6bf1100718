//! Clusters, Sentinel and TLS, with fred.
#![cfg(unix)]

mod fred {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
    pub mod host_mapping;
}
mod deployments;
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use fred::client;
