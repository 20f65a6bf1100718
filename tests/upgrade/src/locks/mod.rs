//! lock-core.

mod any;
mod backend;
#[cfg(feature = "blocking")]
mod blocking;
mod election;
mod error;
#[cfg(feature = "calendar")]
mod history;
#[cfg(feature = "calendar")]
mod jobs;
mod kit;
mod lock;
mod logins;
#[cfg(feature = "mock")]
mod mock;
mod modules;
mod name;
mod operator;
mod policy;
mod provider;
mod set;
mod wrappers;

/// Time that passes while the machine is suspended, for tests.
#[cfg(feature = "test-util")]
const _: fn(std::time::Duration) = lock_core::suspend;
