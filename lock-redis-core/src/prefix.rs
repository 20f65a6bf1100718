//! Where other lock libraries store the lock of a name, as prefixes for
//! [`Locks::with_prefix`](lock_core::Locks::with_prefix). A library that is missing here stores it
//! under the name itself, or cannot share locks with this one: see [the
//! table](crate::guide#other-libraries).
//!
//! ```
//! # extern crate lock_redis_core as fencelock;
//! # use lock_core::{LockBackend, Locks};
//! use fencelock::prefix;
//!
//! # async fn example(backend: impl LockBackend) {
//! let locks = Locks::new(backend).with_prefix(prefix::POTTERY);
//! assert_eq!(locks.lock("order:7").key().as_str(), "redlock:order:7");
//! # }
//! ```

/// The mutex of distkit (Rust), unless its namespace was set to another.
pub const DISTKIT: &str = "distkit-locks:";

/// distributed-lock (Rust, its Redis backend).
pub const DISTRIBUTED_LOCK: &str = "distributed-lock:";

/// pottery (Python), with one master.
pub const POTTERY: &str = "redlock:";

/// python-redis-lock (Python).
///
/// Its waiters sleep until its own release pushes to a list, or until their own timeout. Our
/// release does not push.
///
/// **Warning:** Give its waiters a timeout. Without one they may sleep for ever.
pub const PYTHON_REDIS_LOCK: &str = "lock:";

/// RedLock.net (.NET) with one server, unless its key format was set to another.
pub const RED_LOCK_NET: &str = "redlock:";

/// rueidislock (Go) with a majority of 1, unless its key prefix was set to another.
pub const RUEIDISLOCK: &str = "rueidislock:0:";

/// ShedLock (Java) on Redis, in this environment, unless its key prefix was set to another.
#[must_use]
pub fn shed_lock(environment: &str) -> String {
    format!("job-lock:{environment}:")
}
