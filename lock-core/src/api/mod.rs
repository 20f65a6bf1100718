//! The types that applications use. They call the [`engine`](crate::engine).

// First, because rustdoc lists the methods of `Locks` in the order of their modules.
pub(crate) mod locks;

#[cfg(all(test, feature = "mock"))]
#[allow(clippy::unwrap_used, reason = "a test with a helper")]
mod allocation_tests;
pub(crate) mod any;
#[cfg(feature = "blocking")]
pub mod blocking;
pub(crate) mod body;
mod calls;
pub(crate) mod check_statement;
pub(crate) mod concurrent;
pub(crate) mod election;
pub(crate) mod global;
pub(crate) mod guard;
pub(crate) mod keep_for;
pub(crate) mod lock;
pub(crate) mod lock_set;
pub(crate) mod lock_spec;
pub(crate) mod loss_handle;
#[cfg(feature = "mock")]
pub mod mock;
pub(crate) mod provider;
pub(crate) mod spawn;
mod stop;
pub(crate) mod ticket;
