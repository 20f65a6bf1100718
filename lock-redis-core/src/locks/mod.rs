//! The lock operations and their wire format.

pub(crate) mod arguments;
pub(crate) mod backend;
pub(crate) mod busy;
pub(crate) mod eviction;
pub(crate) mod force;
pub(crate) mod keys;
pub(crate) mod list;
pub(crate) mod native;
pub(crate) mod replicas;
pub(crate) mod role;
pub(crate) mod script_reply;
pub(crate) mod scripts;
