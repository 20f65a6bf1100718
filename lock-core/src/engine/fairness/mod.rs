//! Fairness between processes on a store without a queue: when this process lets others go first.
//!
//! | File | Gives way to |
//! |---|---|
//! | `hold_streak.rs` | nearby waiters, by a pause of some milliseconds |
//! | `claim_check.rs` | a waiter that has claimed the next turn |
//!
//! These rules do no I/O. `acquire/claim.rs` sends the requests for claims.

pub(crate) mod claim_check;
pub(crate) mod hold_streak;
