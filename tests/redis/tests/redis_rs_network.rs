//! Faults in the network, with redis-rs.
#![cfg(unix)]

mod redis_rs {
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod given;
}
mod network;
#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use redis_rs::client;

mod external {
    use crate::redis_rs::given::Managed;
    use crate::support::fixture::Networked;

    lock_testkit::backend_tests!(deployment = Networked<Managed>, only late_copies);
}
