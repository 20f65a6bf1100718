//! A scenario for stores whose clients take a wall clock for tests.

use std::time::{Duration, UNIX_EPOCH};

use lock_core::{LockBackend, Locks, RenewalPolicy};

use crate::cases::steps::{BOUND, BRIEF, HOLD, hold};

/// Returns the time since the Unix epoch.
pub type WallClock = fn() -> Duration;

const HOUR: Duration = Duration::from_hours(1);

fn right() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// One client's wall clock is an hour behind, and another's an hour ahead. Neither gets the lock
/// while the other may trust its guard. Each gets it afterwards, with a greater fencing token.
///
/// # Panics
///
/// If the store breaks this promise.
pub async fn clients_with_wrong_clocks_never_overlap<B: LockBackend>(
    new_client: impl AsyncFn(WallClock) -> B,
) {
    let (behind, ahead): (WallClock, WallClock) = (|| right() - HOUR, || right() + HOUR);
    for (name, first, second) in [("behind", behind, ahead), ("ahead", ahead, behind)] {
        let lock = async |clock| {
            let locks = Locks::new(new_client(clock).await).with_op_timeout(BOUND);
            locks.lock(name).with_renewal(RenewalPolicy::never())
        };
        let guard = hold(&lock(first).await.with_ttl(HOUR / 2)).await;
        let attempt = lock(second).await.try_acquire().await;
        assert!(attempt.is_err_and(|error| error.is_busy()), "{name}");

        guard.renew_for(5 * BRIEF).await.expect("the lock is held");
        let next = hold(&lock(second).await.with_wait(2 * HOLD)).await;
        assert!(!guard.is_held(), "{name}: the lock has two holders");
        assert!(next.fencing_token() > guard.fencing_token(), "{name}");
    }
}
