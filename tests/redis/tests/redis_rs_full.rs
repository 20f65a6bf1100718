//! The suite on each deployment, and on the application's connections, with redis-rs.
#![cfg(unix)]

mod redis_rs {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod given;
}
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;
mod variants;

use redis_rs::client;
use support::fixture::Deployed;

mod a_manager {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::redis_rs::given::Managed>);
}

mod a_multiplexed_connection {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::redis_rs::given::Multiplexed>);
}
