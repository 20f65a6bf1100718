//! Releases that no caller waits for.
//!
//! A destructor cannot await a release, and a caller whose attempt failed has already returned. In
//! both cases, an entry may remain that would block the lock until it expires. So a background task
//! removes that entry.
//!
//! | File | Contents |
//! |---|---|
//! | `cleanup.rs` | the task that sends and retries one release |
//! | `limiter.rs` | limits the number of releases in flight |

pub(crate) mod cleanup;
pub(crate) mod limiter;
