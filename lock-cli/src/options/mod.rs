//! The arguments, their help, and warnings about them.

pub(crate) mod args;
pub(crate) mod help;
pub(crate) mod pitfalls;
pub(crate) mod run_args;
pub(crate) mod store_args;
pub(crate) mod times;
