//! The servers and clients of each deployment, for the targets `gate` and `full`.

#[cfg(feature = "cluster")]
pub mod cluster;
pub mod native;
pub mod replicas;
pub mod sentinel;
pub mod settings;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(all(feature = "tls", feature = "cluster"))]
pub mod tls_nodes;
pub mod valkey;
