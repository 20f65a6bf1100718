//! The key prefixes of other lock libraries, for use with
//! [`Locks::with_prefix`](lock_core::Locks::with_prefix). A library that is not listed here either
//! uses the lock's name as the key, or cannot share locks with this one: see [the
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

/// The mutex of distkit (Rust), with its default namespace.
pub const DISTKIT: &str = "distkit-locks:";

/// distributed-lock (Rust, its Redis backend).
pub const DISTRIBUTED_LOCK: &str = "distributed-lock:";

/// pottery (Python), with one master.
pub const POTTERY: &str = "redlock:";

/// python-redis-lock (Python).
///
/// Its waiters sleep until one of its own releases pushes to a list, or until they time out. A
/// release by fencelock does not push to that list.
///
/// **Warning:** Give its waiters a timeout. Without one they may sleep forever.
pub const PYTHON_REDIS_LOCK: &str = "lock:";

/// RedLock.net (.NET) with one server and its default key format.
pub const RED_LOCK_NET: &str = "redlock:";

/// rueidislock (Go) with a majority of 1 and its default key prefix.
pub const RUEIDISLOCK: &str = "rueidislock:0:";

/// ShedLock (Java) on Redis, for the given environment, with its default key prefix.
#[must_use]
pub fn shed_lock(environment: &str) -> String {
    format!("job-lock:{environment}:")
}
