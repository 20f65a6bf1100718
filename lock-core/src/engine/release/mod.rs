//! Releases that no caller waits for.
//!
//! A destructor cannot await, and a caller that has got an error is gone. Their entries would block
//! the lock until the ttl ends, so tasks of the library remove them.
//!
//! | File | Contents |
//! |---|---|
//! | `cleanup.rs` | the task that repeats one release |
//! | `limiter.rs` | how many of them are in flight |

pub(crate) mod cleanup;
pub(crate) mod limiter;
