//! Faults in the network, with fred.
#![cfg(unix)]

mod fred {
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

use fred::client;

mod external {
    use crate::fred::given::Given;
    use crate::support::fixture::Networked;

    lock_testkit::backend_tests!(deployment = Networked<Given<false>>, only late_copies);
}
