//! Tests of lock-core's clock as applications get it: without the feature `test-util`.
//!
//! `lock-testkit` turns that feature on, which makes all time of a paused test virtual. So no test
//! that uses `lock-testkit` runs on the clock that applications use.
#![allow(dead_code, reason = "the tests use a part of the clock")]
#![allow(
    unexpected_cfgs,
    reason = "this package must not have the feature `test-util`"
)]

#[path = "../src/runtime/clock.rs"]
mod clock;
