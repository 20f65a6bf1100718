//! Everything that is more than one plain Redis server: clusters, Sentinel, replicas, quorums, TLS
//! and Valkey.

mod by_url;
#[cfg(feature = "cluster")]
mod cluster;
#[cfg(feature = "cluster")]
mod cut_off;
mod distance;
mod late_copies;
mod native;
mod quorum;
mod replicas;
mod sentinel;
#[cfg(feature = "cluster")]
mod shard_channels;
mod shared_waits;
mod steps;
#[cfg(feature = "tls")]
mod tls;
#[cfg(all(feature = "tls", feature = "cluster"))]
mod tls_nodes;
mod valkey;
