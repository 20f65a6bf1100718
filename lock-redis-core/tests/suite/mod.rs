//! The integration tests of all Redis clients. Each client's crate includes them in its own test
//! program, which provides `crate::client`: what the tests need to know of the client.
//!
//! This is the root for the target `it`. `gate.rs` and `full.rs` are those of the other tiers.

#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
pub mod support;

mod batches;
mod conformance;
mod connections;
mod credentials;
mod eviction;
mod faults;
mod fencing;
mod force;
mod hung_login;
mod latency;
mod list;
mod managed;
mod mistakes;
mod proxied;
mod queue;
mod runtimes;
pub mod scale;
mod security;
mod urls;
mod wakeups;
#[cfg(feature = "tracing")]
mod warnings;
mod wire;
