//! The logic for replicas, quorums, Sentinel's votes and Valkey. It runs only with redis-rs,
//! because both clients share all of that code.

mod eviction;
mod native;
mod quorum;
mod replicas;
mod shared_waits;
mod switches;
mod valkey;
