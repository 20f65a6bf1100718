//! Makes a test in virtual time repeatable. Only builds with the feature `test-util` have this.
//!
//! | Environment variable | What it fixes |
//! |---|---|
//! | `FENCELOCK_SEED` | the jitter and the hashes of keys, but never an owner |
//! | `FENCELOCK_PAUSED_DATE` | the date at which the test begins, in seconds since 1970 |

use std::cell::OnceCell;
use std::sync::LazyLock;

use tokio::time::Instant;

pub(crate) static SEED: LazyLock<Option<u64>> = LazyLock::new(|| number("FENCELOCK_SEED"));

thread_local! {
    static START: OnceCell<Instant> = const { OnceCell::new() };
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Returns the time at which the test of this thread has begun: its first reading of the paused
/// clock. That reading seeds the jitter, so that a test needs no code to be repeatable.
pub(super) fn begin_test(paused: Instant) -> Instant {
    START.with(|start| {
        *start.get_or_init(|| {
            if let Some(seed) = *SEED {
                fastrand::seed(seed);
            }
            paused
        })
    })
}

/// The seed does not imply a date, because a test may compare the date with the system's.
#[cfg(feature = "calendar")]
pub(super) fn start_date() -> Option<std::time::SystemTime> {
    let seconds = number("FENCELOCK_PAUSED_DATE")?;
    std::time::UNIX_EPOCH.checked_add(std::time::Duration::from_secs(seconds))
}
