//! The tests of both clients on one plain server.

mod batches;
mod credentials;
mod eviction;
mod faults;
mod fencing;
mod force;
mod hung_login;
mod list;
mod managed;
mod mistakes;
mod proxied;
mod queue;
mod reads;
mod recovery;
mod runtimes;
pub mod scale;
mod security;
mod urls;
mod wakeups;
mod warnings;
mod wire;
mod writable_replica;
