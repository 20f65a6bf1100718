//! The suite on each deployment, and restarts and failovers, with fred.
#![cfg(unix)]

mod fred {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
}
mod overlaps;
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
mod variants;

use fred::client;
