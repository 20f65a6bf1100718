//! The seed of tests that make random choices.

/// Returns the seed for a test's random choices, and prints it to stderr.
///
/// The environment variable `FENCELOCK_SEED` sets the seed, so that a failed run can be repeated.
/// Otherwise the seed is random. In virtual time, the variable also fixes the jitter of retries and
/// renewals, and the hashes of keys. `FENCELOCK_PAUSED_DATE`, in seconds since the Unix epoch,
/// fixes the date at which such a test begins.
///
/// # Panics
///
/// If the variable is not a number.
#[must_use]
pub fn seed() -> u64 {
    let seed = match std::env::var("FENCELOCK_SEED") {
        Ok(seed) => {
            let number = seed.parse();
            number.unwrap_or_else(|_| panic!("FENCELOCK_SEED is not a number: {seed:?}"))
        }
        Err(_) => fastrand::u64(..),
    };
    eprintln!("seed {seed}");
    seed
}
