//! The rules for timeouts and logins, judged by simulation: the real engine and the real kit, on a
//! model of a store and its network, in virtual time.
//!
//! The model has no drivers, no pools and no `TCP_USER_TIMEOUT`, and all locks of a client have the
//! same ttl. The deployment cases cover those on real servers.

mod clients;
mod families;
mod named;
mod recovery;
mod replacement;
mod schedule;
mod store;
mod world;
