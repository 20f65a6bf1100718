//! Checks that many tests share: overlapping holds, linearizability, leaks and cancellation.

pub(crate) mod history;
pub(crate) mod leak;
pub(crate) mod linear;
pub(crate) mod sweep;
