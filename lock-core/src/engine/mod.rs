//! The engine: acquiring, waiting, renewing and releasing, on any store.
//!
//! A backend only turns one request into the store's commands. The engine decides when to send a
//! request, how long to wait for it, and what its answer means for the holder. So these decisions
//! exist once, and are the same on every store.
//!
//! # What mutual exclusion depends on
//!
//! 1. The store gives a lock's entry to one owner at a time, and changes it only for that owner.
//! 2. Each attempt has a new owner (`acquire/attempt.rs`). So a late request of an earlier attempt
//!    cannot touch the entry of a later one.
//! 3. A guard is valid only until its deadline, which is never after the end of its entry
//!    (`lease/validity`). That module explains why a late answer cannot give two holders.
//! 4. The entry is released or passed on only after its guard has ended, or if it never had one
//!    (`lease/release.rs`, `lease/handoff.rs`, `lease/linger.rs`, `release/cleanup.rs`,
//!    `acquire/attempt.rs`).
//! 5. A request counts as not applied only if the backend says so (`client/outcome.rs`).
//! 6. The store's clock does not jump ahead, and runs at most 1 % faster than the holder's
//!    monotonic clock (`policy::validity`, `runtime/clock.rs`).
//!
//! Any code that releases, shortens or passes on an entry can break rule 3 or 4. Code that only
//! chooses the time of an attempt or a renewal can cost time or a lock, but gives no second holder.
//!
//! # The modules
//!
//! A module imports only modules that are further down in this table.
//!
//! | Module | Job |
//! |---|---|
//! | `acquire` | attempts, and the waits between them |
//! | `lease` | the deadline, the renewal, the hand-off and the release of one grant |
//! | `context` | everything that the locks on one backend have in common |
//! | `queue`, `fairness` | the waiters of this process, and when they let other processes go first |
//! | `schedule` | the timers of all leases, served by one task |
//! | `subscription` | wake-ups, and the place in the store's queue |
//! | `release` | releases in the background |
//! | `client` | the one path to the backend: timeouts, outcomes and flow control |
//! | `shutdown` | the requests in flight, and the order of steps at a shutdown |

pub(crate) mod acquire;
pub(crate) mod client;
pub(crate) mod context;
pub(crate) mod fairness;
pub(crate) mod lease;
pub(crate) mod queue;
pub(crate) mod release;
pub(crate) mod schedule;
pub(crate) mod shutdown;
pub(crate) mod subscription;
