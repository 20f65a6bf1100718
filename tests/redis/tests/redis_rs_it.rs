//! The tests on one plain server, with redis-rs.
#![cfg(unix)]

mod redis_rs {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
    pub mod from_client;
}
mod logic;
mod suite;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use redis_rs::client;
