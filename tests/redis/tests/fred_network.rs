//! Faults in the network, with fred.
#![cfg(unix)]

mod fred {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
}
mod network;
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use fred::client;
