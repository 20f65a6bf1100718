//! The servers and clients of each deployment, which several targets need.

pub mod cluster;
pub mod native;
pub mod replicas;
pub mod sentinel;
pub mod settings;
pub mod steps;
pub mod tls;
pub mod tls_nodes;
pub mod valkey;
