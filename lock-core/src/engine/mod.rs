//! Acquiring, waiting, renewing and releasing, on any store.

pub(crate) mod acquire;
pub(crate) mod client;
pub(crate) mod context;
pub(crate) mod fairness;
pub(crate) mod lease;
pub(crate) mod queue;
pub(crate) mod release;
pub(crate) mod schedule;
pub(crate) mod shutdown;
pub(crate) mod subscription;
