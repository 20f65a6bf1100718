//! Fairness between processes on a store that does not queue its waiters. These modules decide when
//! this process delays its attempts, so that other processes can acquire the lock.
//!
//! | File | Yields to |
//! |---|---|
//! | `hold_streak.rs` | low-latency waiters, by pausing for a few milliseconds |
//! | `claim_check.rs` | a waiter that has made a claim, in order to acquire the lock next |
//!
//! These modules do no I/O. `acquire/claim.rs` writes and reads the *claims*: the entries with
//! which a waiter asks other processes to let it acquire the lock next.

pub(crate) mod claim_check;
pub(crate) mod hold_streak;
