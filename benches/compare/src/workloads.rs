//! The workloads.

pub(crate) mod build;
pub(crate) mod contended;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
pub(crate) mod files;
pub(crate) mod flow;
pub(crate) mod held;
pub(crate) mod memory;
pub(crate) mod neighbour;
pub(crate) mod pairs;
pub(crate) mod passed;
pub(crate) mod quorum;
pub(crate) mod shared;
pub(crate) mod standbys;
