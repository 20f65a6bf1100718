//! The conformance suite on each deployment, and on connections of the application, run with redis-
//! rs.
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

mod a_manager {
    lock_testkit::conformance!(super::Deployed<super::given::Managed>);
}

mod a_multiplexed_connection {
    lock_testkit::conformance!(super::Deployed<super::given::Multiplexed>);
}
