//! The suite on each deployment, and the recovery pause, with redis-rs.
#![cfg(unix)]

mod redis_rs {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
}
mod overlaps;
mod recovery;
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
mod variants;

use redis_rs::client;
