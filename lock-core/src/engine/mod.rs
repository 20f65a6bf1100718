//! The engine: acquiring, waiting, renewing and releasing, on any store.
//!
//! A backend only translates one request into the store's commands. The engine decides when to send
//! a request, how long to wait for it, and what the response means for the holder. These decisions
//! are therefore the same on every store.
//!
//! # What mutual exclusion depends on
//!
//! 1. The store gives a lock's entry to one owner at a time, and changes it only for that owner.
//! 2. Each attempt uses a new owner (`acquire/attempt.rs`). So a delayed request that belongs to an
//!    earlier attempt cannot change the entry of a later one.
//! 3. A guard is valid only until its deadline, which is never later than the expiry of its entry
//!    (`lease/validity`). That module explains why a late response cannot cause two holders.
//! 4. The engine releases an entry, or passes it on, only if no valid guard relies on it
//!    (`lease/release.rs`, `lease/handoff.rs`, `lease/linger.rs`, `release/cleanup.rs`,
//!    `acquire/attempt.rs`).
//! 5. A request counts as not applied only if the backend says so (`client/outcome.rs`).
//! 6. The store's clock does not jump ahead, and runs at most 1 % faster than the holder's
//!    monotonic clock (`policy::validity`, `runtime/clock.rs`).
//!
//! Any code that releases, shortens or passes on an entry can break mutual exclusion, by ending the
//! entry while a valid guard relies on it (rules 3 and 4). A bug in code that only decides when to
//! send an attempt or a renewal can cause a delay or a lost lock, but never a second holder.
//!
//! # The modules
//!
//! The table lists the engine's modules from the highest layer to the lowest. A module imports only
//! modules of lower layers.
//!
//! | Module | Job |
//! |---|---|
//! | `acquire` | attempts, and the waits between them |
//! | `lease` | the deadline, the renewal, the hand-off and the release of one grant |
//! | `context` | everything that the locks on one backend have in common |
//! | `queue`, `fairness` | the waiters of this process, and when they yield to other processes |
//! | `schedule` | the timers of all leases, served by one task |
//! | `subscription` | wake-ups, and the place in the store's queue |
//! | `release` | releases in the background |
//! | `client` | the only path to the backend: timeouts, outcomes and flow control |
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
