//! Makes a test in virtual time repeatable, if the environment variable `FENCELOCK_SEED` is set.
//!
//! The seed fixes the jitter, the hashes of keys and the date. It never affects owners. Only builds
//! with the feature `test-util` have this module.

use std::cell::Cell;
use std::sync::LazyLock;

use tokio::time::Instant;

pub(crate) static SEED: LazyLock<Option<u64>> =
    LazyLock::new(|| std::env::var("FENCELOCK_SEED").ok()?.parse().ok());

thread_local! {
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the time at which the seeded test of this thread has begun: its first reading of the
/// paused clock. That reading seeds the jitter, so that a test needs no code to be repeatable.
pub(super) fn begin_test(paused: Instant) -> Option<Instant> {
    if START.get().is_none() {
        fastrand::seed((*SEED)?);
        START.set(Some(paused));
    }
    START.get()
}
