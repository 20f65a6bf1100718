//! Finds tasks that were left behind, and measures memory.

use std::time::Duration;

use lock_core::Moment;
use tokio::runtime::Handle;

/// The interval between two counts.
const STEP: Duration = Duration::from_millis(1);

/// Counts the tasks of the current runtime, to check later that none was left behind.
///
/// ```
/// use std::time::Duration;
/// use lock_testkit::LeakCheck;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let leaks = LeakCheck::start();
/// tokio::spawn(tokio::time::sleep(Duration::from_millis(5)));
/// leaks.assert_none(Duration::from_secs(5)).await;
/// # }
/// ```
#[derive(Debug)]
pub struct LeakCheck {
    runtime: Handle,
    baseline: usize,
}

impl LeakCheck {
    /// Takes the current number of tasks as the baseline.
    ///
    /// # Panics
    ///
    /// If there is no tokio runtime.
    #[must_use]
    pub fn start() -> Self {
        let runtime = Handle::current();
        let baseline = runtime.metrics().num_alive_tasks();
        Self { runtime, baseline }
    }

    /// The number of tasks beyond the baseline.
    #[must_use]
    pub fn extra(&self) -> usize {
        self.runtime
            .metrics()
            .num_alive_tasks()
            .saturating_sub(self.baseline)
    }

    /// Waits until there are no more tasks than at the start. In a paused test, `within` is virtual
    /// time.
    ///
    /// # Panics
    ///
    /// If there are still more tasks after `within`.
    pub async fn assert_none(&self, within: Duration) {
        let start = Moment::now();
        while self.extra() > 0 {
            assert!(
                start.elapsed() < within,
                "{} tasks alive after {within:?}",
                self.extra()
            );
            tokio::time::sleep(STEP).await;
        }
    }
}

/// The resident memory of this process in bytes, or 0 on systems without `/proc/self/statm`.
pub(crate) fn resident() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = pages.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    // A page has at least 4 KiB.
    pages.map_or(0, |pages: usize| pages * 4096)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_task_that_ends_in_time_is_no_leak() {
        let leaks = LeakCheck::start();
        let task = Handle::current().spawn(tokio::time::sleep(SECOND));
        assert_eq!(leaks.extra(), 1);
        leaks.assert_none(2 * SECOND).await;
        assert!(task.is_finished());
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "1 tasks alive")]
    async fn a_task_that_stays_is_a_leak() {
        let leaks = LeakCheck::start();
        Handle::current().spawn(std::future::pending::<()>());
        leaks.assert_none(SECOND).await;
    }
}
