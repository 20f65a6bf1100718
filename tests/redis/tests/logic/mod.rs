//! The scripts and the logic above the client library, on one plain server. They run only with
//! redis-rs, because both clients share all of that code.

mod batches;
mod eviction;
mod fencing;
mod force;
mod list;
mod managed;
mod queue;
mod reads;
mod recovery;
mod wire;
mod writable_replica;
