//! Everything that is more than one plain Redis server: clusters, Sentinel, replicas, quorums, TLS
//! and Valkey.

mod by_url;
mod cluster;
mod cut_off;
mod eviction;
mod native;
mod quorum;
mod replicas;
mod sentinel;
mod shard_channels;
mod shared_waits;
mod tls;
mod tls_advice;
mod tls_files;
mod tls_nodes;
mod valkey;
