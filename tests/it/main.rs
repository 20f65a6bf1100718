//! Tests of the facade package, most of them on real servers. A module is there if its features
//! are.
//!
//! A test that needs a process of its own is a program of its own, beside this folder.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a test"
)]

#[cfg(all(feature = "postgres", unix))]
mod account;
mod any;
#[cfg(all(feature = "postgres-sqlx-0_9", unix))]
mod bank;
#[cfg(all(feature = "blocking", feature = "redis", unix))]
mod blocking;
mod bodies;
mod candidate;
mod captures;
#[cfg(all(feature = "files", unix))]
mod child;
#[cfg(all(feature = "fred", feature = "postgres", feature = "redis", unix))]
mod connect;
mod damaged;
#[cfg(all(feature = "postgres", feature = "redis", target_os = "linux"))]
mod election;
#[cfg(all(feature = "fred", feature = "redis", unix))]
mod foreign;
mod listing;
mod observer;
mod once;
mod outcomes;
#[cfg(feature = "mock")]
#[path = "../../examples/payment_traits.rs"]
#[allow(dead_code, unreachable_pub, reason = "an example with its own tests")]
mod payment_traits;
#[cfg(all(feature = "fred", feature = "postgres", feature = "redis", unix))]
mod quorum;
mod readme;
mod recipes;
#[cfg(all(feature = "files", unix))]
mod service;
#[cfg(all(feature = "redis", unix))]
mod shop;
mod shop_on_traits;
#[cfg(feature = "tracing")]
mod spans;
mod spawned;
#[cfg(all(feature = "fred", feature = "postgres", feature = "redis", unix))]
mod standby;
#[cfg(unix)]
mod stderr;
mod stop;
#[cfg(all(feature = "fred", feature = "postgres", feature = "redis", unix))]
mod stores;
#[cfg(all(feature = "redis", unix))]
#[allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "each test target needs a part"
)]
mod support;
mod takeover;
#[cfg(all(feature = "postgres", feature = "redis", unix))]
mod two_locks;
mod unlock_by_name;

/// The round trip to the [`store`].
const LATENCY: std::time::Duration = std::time::Duration::from_millis(2);

/// A store in memory with latency, so that requests race as on a real one.
fn store() -> fencelock::MemoryBackend {
    fencelock::MemoryBackend::new().with_latency(LATENCY)
}

/// The error of a database on which `fencelock init` has not run yet.
fn missing_table() -> fencelock::BackendError {
    fencelock::BackendError::permanent("no table")
        .with_cause(lock_core::backend::BackendErrorCause::MissingTable)
}
