//! The takeover delay: the time between the grant of an election's lock and the start of its term.
//!
//! Once the new entry exists, the previous leader cannot renew, so its deadline is less than one
//! ttl away. That also holds if the store has lost its entry, so nothing has to detect that loss.

use std::pin::pin;
use std::time::Duration;

use super::term::Term;
use crate::policy::{LockOptions, MIN_DELAY, ResolvedOptions};
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::timer;
use crate::types::error::{LockError, LossReason};

/// Rejects a delay that does not prevent an overlap, or that the lock cannot survive.
pub(super) fn check(delay: Duration, options: &LockOptions) -> Result<(), LockError> {
    let ttl = options.ttl();
    let renewal = options.renewal();
    // The hold counts from the request, and the delay from its response.
    let needed = delay.saturating_add(ResolvedOptions::new(options)?.timeouts().extended);
    let problem = if delay < ttl {
        format!("must be at least the ttl of {ttl:?}, got {delay:?}")
    } else if renewal.renewals() == 0 {
        "the lock would expire during the delay; enable renewal".to_owned()
    } else if let Some(limit) = renewal.hold_limit().filter(|limit| *limit <= needed) {
        format!("a hold_at_most of {limit:?} can end during the delay; raise it above {needed:?}")
    } else {
        return Ok(());
    };
    Err(LockError::invalid("takeover delay", problem))
}

/// Waits for `delay`, and reports progress meanwhile. Fails as soon as the lock of `term` is lost.
pub(super) async fn wait(
    delay: Duration,
    options: &LockOptions,
    term: &Term,
) -> Result<(), LossReason> {
    let granted = Moment::now();
    let progress_period = options.renewal().progress_period();
    let step = progress_period.map_or(delay, |period| divide(period, 2).max(MIN_DELAY));
    while term.is_held() {
        term.checkpoint();
        let left = delay.saturating_sub(granted.elapsed());
        if left.is_zero() {
            return Ok(());
        }
        timer::timeout(left.min(step), pin!(term.lost())).await;
    }
    Err(term.lost().await)
}
