//! The example of "Write a backend", on a real memcached.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "tests")]

#[allow(unreachable_pub, reason = "the example is a library")]
#[path = "../../examples/memcached.rs"]
mod memcached;
