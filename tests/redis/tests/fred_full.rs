//! The suite on each deployment, and on the application's connections, with fred.
#![cfg(unix)]

mod fred {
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

use fred::client;
use support::fixture::Deployed;

mod on_a_client {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::fred::given::Given<false>>);
}

mod on_a_pool {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::fred::given::Given<true>>);
}
