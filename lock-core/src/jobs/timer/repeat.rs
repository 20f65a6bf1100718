//! A repeated job that runs in the caller's task.

use std::fmt::Display;
use std::ops::AsyncFnMut;
use std::pin::pin;

use super::repeater::Repeater;
use crate::jobs::once::OncePer;
use crate::jobs::run::guard::PeriodGuard;
use crate::types::error::LockError;

impl OncePer {
    /// Like [`spawn`](Self::spawn), but runs the job in the caller's task, until `stop` resolves or
    /// the [`Locks`](crate::Locks) are stopped. So `body` may borrow and change variables.
    ///
    /// When `stop` resolves, the call stops waiting immediately, but lets a running body finish. It
    /// then waits up to 5 s for the success to be recorded, after which the write continues in the
    /// background. The body's error is logged with `{:#}`.
    ///
    /// With most bodies, this call does not compile inside `tokio::spawn`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{LockError, Locks, Per};
    /// # async fn backup(day: &str) -> std::io::Result<()> { Ok(()) }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// # let stop = tokio::time::sleep(Duration::from_secs(1));
    /// let three_hours = Duration::from_hours(3);
    /// let nightly = locks.lock("backup").once_per(Per::Day).with_offset(three_hours);
    /// nightly.repeat(stop, async |guard| backup(guard.period().name()).await).await?;
    /// locks.shutdown().await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Only for a job that can never run:
    ///
    /// - [`LockError::Invalid`] and [`LockError::Unsupported`] as for [`acquire`](Self::acquire),
    ///   for an offset or a latest start that does not fit the period, and for a job created by
    ///   [`once_in`](crate::DistributedLock::once_in).
    /// - A permanent error, such as a wrong password, before the store has served this call. Later,
    ///   the job logs such an error and keeps retrying. A missing table is returned only after two
    ///   minutes.
    ///
    /// # Cancel safety
    ///
    /// As for [`with`](Self::with): a running body is dropped. Use `stop` to let it finish.
    #[doc(alias = "schedule")]
    pub async fn repeat<T, E, F>(&self, stop: impl Future, mut body: F) -> Result<(), LockError>
    where
        E: Display,
        F: AsyncFnMut(&PeriodGuard) -> Result<T, E>,
    {
        let Some(mut repeater) = Repeater::new(self, false)? else {
            return Ok(());
        };
        let mut stop = pin!(repeater.or_shutdown(stop));
        while let Some(run) = repeater.next_run(stop.as_mut()).await? {
            let body = async {
                let result = body(&run.guard).await;
                result.map(drop).map_err(|error| format!("{error:#}"))
            };
            let result = run.poll_body(pin!(body), stop.as_mut()).await;
            repeater.finish(run, result, stop.as_mut()).await;
        }
        Ok(())
    }
}

#[cfg(test)]
#[cfg(all(feature = "mock", feature = "test-util"))]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::api::mock::NoStore;
    use crate::jobs::calendar::period::CLOCK_BEHIND;
    use crate::jobs::timer::progress::LONGEST_SLEEP;
    use crate::runtime::timer;
    use crate::{Locks, Per};

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_set_is_noticed_within_ten_seconds() {
        const DAY: Duration = Duration::from_hours(24);
        let (locks, periods) = (Locks::from_arc(Arc::new(NoStore)), RefCell::new(Vec::new()));
        let job = locks.lock("job").once_per(Per::Day);
        timer::sleep(job.period().unwrap().remaining() + DAY / 2).await;
        let stop = async {
            for (runs, days) in [(1, 0), (2, 3), (3, 1)] {
                CLOCK_BEHIND.set(days * DAY);
                timer::sleep(LONGEST_SLEEP + Duration::from_secs(1)).await;
                assert_eq!(periods.borrow().len(), runs);
                assert_eq!(periods.borrow()[runs - 1], job.period().unwrap().name());
            }
        };
        let body = async |guard: &PeriodGuard| {
            periods.borrow_mut().push(guard.period().name().to_owned());
            Ok::<_, LockError>(())
        };
        job.repeat(stop, body).await.unwrap();
    }
}
