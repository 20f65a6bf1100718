//! lock-core.

mod backend;
#[cfg(feature = "blocking")]
mod blocking;
mod error;
mod lock;
#[cfg(feature = "mock")]
mod mock;
mod name;
mod policy;

/// Time that passes while the machine is suspended, for tests.
#[cfg(feature = "test-util")]
const _: fn(std::time::Duration) = lock_core::suspend;
