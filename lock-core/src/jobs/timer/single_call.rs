//! A single call that waits for the shared backoff, as `fencelock run --backoff` does.
//!
//! Only the count that the holder of the job's lock reads can allow a start. While the backoff
//! lasts, the call polls without that lock, so callers do not find it busy because of each other.
//!
//! The backoff ends before the period does, so it never moves a start into the next period.

use std::time::Duration;

use super::progress::Progress;
use crate::engine::client::ReadTimeout;
use crate::jobs::calendar::period::Period;
use crate::jobs::calendar::start_window::StartTimes;
use crate::jobs::notes::starts::CountedStarts;
use crate::jobs::notes::{Found, USED_UP};
use crate::jobs::once::OncePer;
use crate::jobs::run::guard::PeriodGuard;
use crate::jobs::run::meter::Meter;
use crate::policy::MIN_DELAY;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::error::LockError;

/// The result of a single call that waits for the backoff.
#[derive(Debug)]
pub enum AfterBackoff {
    /// The run has started.
    Started(Box<PeriodGuard>),
    /// The period is done.
    Done,
    /// The wait has ended before the backoff, and no start was counted. The next start is due after
    /// this time.
    NotDue(Duration),
}

impl OncePer {
    /// See [`crate::__cli::acquire_after_backoff`].
    pub(crate) async fn acquire_after_backoff(
        &self,
        waits: bool,
    ) -> Result<AfterBackoff, LockError> {
        let period = self.check()?;
        let began = Moment::now();
        let retry = self.retry_in(&period);
        let rest = || match self.is_standby {
            _ if !waits => None,
            true => Some(retry),
            false => Some(self.lock.store().pauses.rest_of(retry, &began, 0)),
        };
        let window = StartTimes::default().window(period.clone())?;
        let mut progress = Progress::new(period.clone());
        loop {
            let backoff_after = |starts: CountedStarts| match self.max_starts {
                Some(limit) if starts.count < limit => {
                    progress.backoff(starts, &window, began.elapsed())
                }
                _ => Duration::ZERO,
            };
            let mut starts = boxed(self.peek_starts(&period)).await;
            let mut backoff = backoff_after(starts);
            if backoff.is_zero() || !boxed(self.is_idle_and_not_done(&period)).await {
                let taken = boxed(self.lock_unless_done(&period, rest(), USED_UP)).await?;
                let Some((guard, room)) = taken else {
                    return Ok(AfterBackoff::Done);
                };
                let is_due = |counted| {
                    starts = counted;
                    backoff = backoff_after(counted);
                    backoff.is_zero()
                };
                let mut meter = Meter::new(None);
                let no_limit = began.after(Duration::MAX);
                let begin = self.begin(guard, period.clone(), room, &mut meter, no_limit, is_due);
                if let Some(guard) = boxed(begin).await? {
                    return Ok(AfterBackoff::Started(Box::new(guard)));
                }
            }
            let left = match rest() {
                Some(_) if self.is_standby => period.remaining(),
                rest => rest.and_then(|rest| rest.wait_limit()).unwrap_or_default(),
            };
            if left.is_zero() {
                // A new process makes the next call, and such a process waits a little longer.
                let due_in = progress.backoff(starts, &window, Duration::ZERO);
                return Ok(AfterBackoff::NotDue(due_in));
            }
            progress.pause_for_starts(starts, backoff);
            let mut pause = backoff.min(left);
            if let Some(watch) = &mut progress.watch {
                if watch.time_until_read().is_zero() {
                    watch.schedule_read(&period);
                }
                pause = pause.min(watch.time_until_read());
            }
            timer::sleep(pause.max(MIN_DELAY)).await;
        }
    }

    /// Reads the starts without the lock. After an error it returns none, so the caller goes on to
    /// acquire the lock, which retries or reports the error.
    async fn peek_starts(&self, period: &Period) -> CountedStarts {
        let starts = self
            .lock
            .read_starts(ReadTimeout::Usual, Duration::ZERO)
            .await;
        CountedStarts::of(period, &starts.unwrap_or_default())
    }

    /// Whether the starts that were read before this call have all failed. The lock is read first,
    /// because a run records its success before it releases the lock.
    async fn is_idle_and_not_done(&self, period: &Period) -> bool {
        let note = self
            .lock
            .find_note(USED_UP, period, ReadTimeout::Usual, Duration::ZERO);
        matches!(self.lock.status().await, Ok(None)) && matches!(note.await, Ok(Found::Room(_)))
    }
}
