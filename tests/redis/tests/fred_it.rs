//! The tests on one plain server, with fred.
#![cfg(unix)]

mod fred {
    pub mod both_clients;
    #[allow(dead_code, reason = "each test target needs a part")]
    pub mod client;
    pub mod from_config;
}
mod suite;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
mod support;

use fred::client;
