//! The lock operations and their wire format. `docs/formats.md` lists the keys.
//!
//! The entry of an exclusive lock is acquired like `SET key owner NX PX ttl`, released by
//! compare-and-delete, and renewed by compare-and-`PEXPIRE`. Claims, notes and the history of a job
//! are stored like exclusive locks, and the candidates of an election like a shared lock.
//!
//! A shared lock is a sorted set, which expires with its last entry. Each holder has two members:
//! the owner, scored by its expiry in milliseconds, and `#` plus the owner, scored by its limit.
//! The member `#fencelock` has the score 0.
//!
//! `lua/queue.lua` describes the queue. A client's channel ends with 16 random hex digits.

pub(crate) mod arguments;
pub(crate) mod backend;
pub(crate) mod busy;
pub(crate) mod eviction;
pub(crate) mod force;
pub(crate) mod keys;
pub(crate) mod list;
pub(crate) mod native;
pub(crate) mod replicas;
pub(crate) mod role;
pub(crate) mod script_reply;
pub(crate) mod scripts;
