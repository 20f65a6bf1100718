//! Backends for tests: the reference store, and wrappers that inject faults.

pub(crate) mod faulty;
pub(crate) mod honest;
pub(crate) mod scripted;
