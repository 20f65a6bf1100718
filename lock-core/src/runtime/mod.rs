//! Time, threads and tasks. These modules know nothing of locks.

pub(crate) mod boxed;
pub(crate) mod call_context;
pub(crate) mod clock;
pub(crate) mod duration;
pub(crate) mod mutex;
#[cfg(feature = "test-util")]
pub(crate) mod seed;
pub(crate) mod shield;
pub(crate) mod spawner;
pub(crate) mod task;
pub(crate) mod threads;
pub(crate) mod timer;
pub(crate) mod yielding;
