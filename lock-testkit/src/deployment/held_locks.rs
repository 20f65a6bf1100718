//! Many locks of one client, for tests in which none may be lost.

use std::time::Duration;

use lock_core::{LockGuard, Locks, Moment};
use tokio::time::sleep;

use crate::cases::steps::{hold, owner, with_all};

/// How often the remaining time of the locks is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// Locks with random names that a test holds while it slows down their store.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() {
/// use std::time::Duration;
/// use lock_core::Locks;
/// use lock_testkit::{HeldLocks, Scripted};
///
/// let held = HeldLocks::take(&Locks::new(Scripted::honest()), 100, Duration::ZERO).await;
/// assert_eq!(held.hold_for(Duration::from_secs(60)).await, Ok(()));
/// # }
/// ```
#[derive(Debug)]
pub struct HeldLocks(Vec<LockGuard>);

impl HeldLocks {
    /// Acquires half of `count` locks immediately, and the others evenly spread over `span`. So the
    /// renewals of the first half come in a burst, and those of the second half are staggered.
    ///
    /// # Panics
    ///
    /// If a lock is not granted.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future releases the locks that it has acquired.
    pub async fn take(locks: &Locks, count: u32, span: Duration) -> Self {
        let (start, owner) = (Moment::now(), owner());
        let take = async |number: u32| {
            let due = span * (2 * number).saturating_sub(count) / count;
            sleep(due.saturating_sub(start.elapsed())).await;
            hold(&locks.lock(format!("held-{}-{number}", &owner.expose()[..12]))).await
        };
        Self(with_all(0..count, &take).await)
    }

    /// The guards of the locks.
    pub fn guards(&self) -> &[LockGuard] {
        &self.0
    }

    /// Waits for `time`, and prints how close a lock came to its deadline.
    ///
    /// # Errors
    ///
    /// A message for [`fail_unless_stalled`](crate::stall::fail_unless_stalled), if locks are lost.
    ///
    /// # Cancel safety
    ///
    /// The locks stay held if the future is dropped.
    pub async fn hold_for(&self, time: Duration) -> Result<(), String> {
        let (start, mut least) = (Moment::now(), Duration::MAX);
        while start.elapsed() < time {
            sleep(SAMPLE_INTERVAL).await;
            let remaining = self.0.iter().map(LockGuard::remaining);
            least = remaining.fold(least, Duration::min);
        }
        let count = self.0.len();
        println!("{count} locks for {time:?}: at least {least:.1?} were left");
        let losses = Vec::from_iter(self.0.iter().filter_map(|guard| guard.check().err()));
        match losses.first() {
            None => Ok(()),
            Some(first) => Err(format!(
                "{} of {count} locks are lost: {first}",
                losses.len()
            )),
        }
    }
}
