//! Tests of `#[locked]`. Tests that need their own process are in `tests/global.rs`.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::disallowed_methods,
    reason = "a test"
)]

#[path = "../../src/duration.rs"]
mod duration;
mod locked;
mod providers;
mod shapes;
#[allow(dead_code, reason = "its unit tests use a part of it")]
#[path = "../../src/template.rs"]
mod template;
