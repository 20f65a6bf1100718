//! Tests of `lock-core` on the scripted backend of `lock-testkit`. Most of them run in virtual
//! time.
//!
//! A test that needs its own process is a separate program, beside this folder.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test"
)]
#![allow(
    clippy::duplicate_mod,
    reason = "`granted`, `handed_off` and `closures` run the same tests twice on purpose"
)]

mod abandoned_waiters;
mod acquire;
mod any_cost;
mod attempts;
mod auto_traits;
mod cancel;
mod capacity;
mod closures;
mod common;
mod computing;
mod connections;
mod election;
mod endings;
mod errors;
mod flow_control;
mod granted;
mod handed_off;
mod keep_for;
mod large_sets;
mod local_handoff;
mod lock_set;
mod merged_renewals;
#[cfg(feature = "mock")]
mod mocks;
mod names;
mod parking_time;
mod place;
mod preferred_pause;
mod property;
mod provider;
mod queue;
mod queue_head;
mod quorum;
mod recovery_pause;
mod refusals;
mod runtime_end;
mod runtimes;
#[cfg(target_os = "linux")]
mod set_cost;
mod shared;
mod shutdown;
mod slow_renewals;
mod slow_store;
mod standby;
mod starvation;
mod waiting;
