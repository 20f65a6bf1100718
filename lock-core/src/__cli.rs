//! What the command `fencelock` needs beyond the public API. It may change in any version: do not
//! call it.

use std::time::Duration;

use crate::api::election::Election;
use crate::api::election::listing::Listing;
#[cfg(feature = "calendar")]
pub use crate::jobs::cli::*;
use crate::policy::LockOptions;

/// Gives a lock the options of an election's lock: the caller may wait behind one holder forever.
/// For `standby_interval`, see [`Election::with_standby_interval`].
#[must_use]
pub const fn as_candidate(options: LockOptions, standby_interval: Option<Duration>) -> LockOptions {
    options
        .for_candidate()
        .with_standby_interval(standby_interval)
}

/// For a holder that ends its work `grace` before the deadline: a failed renewal must be retried
/// before that time. `grace` is capped at half of the ttl.
#[must_use]
pub const fn with_grace(mut options: LockOptions, grace: Duration) -> LockOptions {
    options.grace = grace;
    options
}

/// Lists a candidate that acquires the leader's lock directly, until the result is dropped.
#[must_use]
pub fn enter_list(election: &Election) -> impl Send + use<> {
    Listing::start(election)
}
