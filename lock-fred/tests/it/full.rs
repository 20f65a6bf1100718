//! The conformance suite on each deployment, and on connections of the application, run with fred.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    unreachable_pub
)]

#[allow(dead_code, reason = "each test target needs a part")]
mod client;
mod given;
#[path = "../../../lock-redis-core/tests/suite/full.rs"]
mod suite;

use suite::support::fixture::Deployed;

mod on_a_client {
    lock_testkit::conformance!(super::Deployed<super::given::Given<false>>);
}

mod on_a_pool {
    lock_testkit::conformance!(super::Deployed<super::given::Given<true>>);
}
