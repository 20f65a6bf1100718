//! The lock's deadline, as the enforcer gets it.

use std::time::Duration;

use fencelock::Moment;
use tokio::time::sleep;

use super::UPDATE_INTERVAL;
use super::held::Held;
use crate::options::times::divide;
use crate::supervisor::enforcer;

/// The guard's deadline on the enforcer's clock. That clock is read first, so that the result is
/// never too late.
pub(super) fn deadline(guard: &Held) -> u64 {
    let now = enforcer::now();
    let remaining = u64::try_from(guard.remaining().as_nanos()).unwrap_or(u64::MAX);
    now.saturating_add(remaining)
}

/// The guard's deadline. If that has fallen below `previous`, this waits briefly for it to rise.
///
/// A reclaim lowers the deadline to within one recovery pause, until the renewal that follows it.
/// With a long grace, acting on that deadline would terminate a job whose lock is about to be back.
/// The wait leaves three quarters of the remaining time for the termination.
pub(super) async fn settled_deadline(guard: &Held, previous: u64) -> u64 {
    let (step, _) = UPDATE_INTERVAL;
    let end = Moment::now().after(divide(guard.remaining(), 4));
    loop {
        let latest = deadline(guard);
        let has_fallen = Duration::from_nanos(previous.saturating_sub(latest)) > step;
        if !has_fallen || guard.check().is_err() || end.left(&Moment::now()) < step {
            return latest;
        }
        sleep(step).await;
    }
}

pub(super) fn time_until(deadline: u64) -> Duration {
    Duration::from_nanos(deadline.saturating_sub(enforcer::now()))
}
