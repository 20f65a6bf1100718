//! Today's code opens the data that earlier releases have stored.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used
)]

mod stored;

use std::time::Duration;

/// The time limit for an event that needs no timer. Machines are busy.
const SOON: Duration = Duration::from_secs(20);

/// Longer than any test.
const TTL: Duration = Duration::from_secs(600);
