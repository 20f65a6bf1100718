//! Fairness between processes on a store without a queue: when this process yields to others.
//!
//! | File | Yields to |
//! |---|---|
//! | `hold_streak.rs` | low-latency waiters, by pausing for a few milliseconds |
//! | `claim_check.rs` | a waiter that has made a claim, in order to acquire the lock next |
//!
//! These rules do no I/O. `acquire/claim.rs` sends the requests for claims.

pub(crate) mod claim_check;
pub(crate) mod hold_streak;
