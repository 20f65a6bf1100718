//! Types for authors of stores, and of tools for operators. Applications rarely need them.
//!
//! - A store implements [`LockBackend`], and [`Wakeups`] if it can wake waiters. The crate
//!   `lock-testkit` tests it.
//! - [`BlockingBackend`] is for a client that blocks. [`Threaded`] runs it on threads of its own.
//! - [`kit`] has connections, addresses, credentials and subscribers for a store with a server.
//! - [`SharedRuntime`] is a thread for connections.
//! - [`AcquireRequest::at_most`] is the number of concurrent holders that a caller allows: 1, or
//!   [`UNLIMITED`] for a reader.
//! - [`Observed`] wraps a store and reports every call to it.
//! - [`ForceRelease`] shows a lock's holders and waiters, and releases the lock by force.
//!
//! # Time limits of calls for operators
//!
//! | Call | Takes at most |
//! |---|---|
//! | a forced release, `list` | 20 s on PostgreSQL and etcd; 10 s for each request on Redis, MySQL, MongoDB, Kubernetes and object stores |
//! | [`Store::check`](crate::Store::check) | 30 s for the store's own checks. It then waits up to 20 s for a trial lock |
//! | [`Store::details`](crate::Store::details) | 10 s |
//! | [`Store::set_up`](crate::Store::set_up) | 45 s for each store |

#[doc(inline)]
pub use lock_core::backend::force::{
    Age, Finding, ForceCondition, ForceOutcome, ForcedHolders, HolderDetails, LockDetails, Verdict,
    WaiterDetails,
};
#[doc(inline)]
pub use lock_core::backend::{
    BackendErrorCause, Holders, ReclaimRequest, Role, SharedRuntime, UNLIMITED, kit,
};
#[doc(inline)]
pub use lock_core::{
    AcquireRequest, Attempt, BackendCall, BackendError, BackendErrorKind, BlockingBackend, Busy,
    Capabilities, Deadline, Delays, FencingRange, ForceRelease, Forced, Grant, KeyHasher,
    LockBackend, LockKey, LockName, MAX_KEY_BYTES, MAX_LABEL_BYTES, MAX_TOKENS, MAX_TTL, MIN_TTL,
    Moment, NameWriter, Observed, Observer, Owner, Ownership, Place, Renew, RenewRequest,
    StaleToken, Threaded, Wakeup, Wakeups,
};
