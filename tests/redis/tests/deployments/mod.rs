//! The connections of each client to clusters, through Sentinel, and over TLS.

mod by_url;
mod cluster;
mod cut_off;
mod sentinel;
mod shard_channels;
mod tls;
mod tls_advice;
mod tls_files;
mod tls_nodes;
