//! The options of a job.

use std::sync::Arc;
use std::time::Duration;

use super::OncePer;
use crate::jobs::calendar::period::Period;
use crate::jobs::history::no_result::ReportOptions;
use crate::jobs::run::success::RunInfo;
use crate::telemetry::jobs::JobLog;

impl OncePer {
    /// Makes a [repeated](Self::spawn) job start this long after the beginning of each period, on
    /// the local clock. With [`Per::Day`](crate::Per::Day) and three hours, it starts at 03:00,
    /// even on the days on which daylight saving time begins or ends. A week begins on Monday. A
    /// start that falls into the skipped hour is delayed by an hour, and so is its latest start if
    /// necessary.
    ///
    /// The offset must be shorter than the period, and for a month shorter than 28 days.
    pub fn with_offset(mut self, offset: Duration) -> Self {
        self.start_times.offset = offset;
        self
    }

    /// Lets a [repeated](Self::spawn) job start or retry only until this long after the beginning
    /// of each period, on the local clock. Default: until the period ends. It does not interrupt a
    /// run in progress.
    ///
    /// The time must be after the [offset](Self::with_offset). It may reach into the next period,
    /// by at most half a period, and not beyond the next start. A month counts as 28 days for these
    /// limits. A late run keeps the name of its own period, and counts only for that period. A job
    /// that is deployed between the offset and the latest start of a period runs for that period.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{Locks, Per};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) {
    /// const HOUR: Duration = Duration::from_hours(1);
    /// let daily = |name: &str| locks.lock(name).once_per(Per::Day);
    /// // At 03:00, and not after 05:00.
    /// let backup = daily("backup").with_offset(3 * HOUR).with_latest_start(5 * HOUR);
    /// // At 23:00, and not after 02:00 on the next day.
    /// let report = daily("report").with_offset(23 * HOUR).with_latest_start(26 * HOUR);
    /// # }
    /// ```
    pub fn with_latest_start(mut self, latest: Duration) -> Self {
        self.start_times.latest = Some(latest);
        self
    }

    /// Delays the first start of a [repeated](Self::spawn) job in each period by a random time of
    /// at most `max`. Default: no delay.
    ///
    /// Without jitter, the replica with the lowest latency to the store runs nearly every job. The
    /// delay is also limited to half of the time that is left until the
    /// [latest start](Self::with_latest_start). Retries and single calls have no jitter.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_core::{Locks, Per};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) {
    /// let report = locks.lock("report").once_per(Per::Hour).with_jitter(Duration::from_secs(5));
    /// # }
    /// ```
    pub fn with_jitter(mut self, max: Duration) -> Self {
        self.jitter = max;
        self
    }

    /// Names the job in the log. Default: its key if
    /// [`with_key_in_logs`](crate::Locks::with_key_in_logs) allows that, or else its
    /// [metric label](Self::with_metric_label).
    pub fn with_name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Limits how often a [repeated](Self::spawn) job retries a failed body in one period. Each
    /// process counts its own runs. By default, it retries until its latest start.
    pub fn with_max_retries(mut self, retries: u32) -> Self {
        self.max_retries = retries;
        self
    }

    /// Marks the period as done before the job starts. The job then never runs twice, even if it
    /// fails or its machine dies. Use it for a job that sends mail, for example.
    ///
    /// No replica takes over from a run that is killed. So the log and the metrics may report that
    /// it has left no result only when the job starts in the next period.
    ///
    /// A body that always kills its process within 2.5 seconds is never reported in this way,
    /// because the process that would report the previous run dies too. Monitor the job with
    /// `fencelock jobs --key NAME --max-age TIME`, which fails without a recent success.
    pub fn any_result(mut self) -> Self {
        self.any_result = true;
        self
    }

    /// Computes the periods of [`once_per`](crate::DistributedLock::once_per) in a time zone such
    /// as `Europe/Berlin` or `UTC`, instead of the system's time zone. All machines must use the
    /// same zone. An offset such as `UTC+8` is rejected, because its sign is ambiguous.
    pub fn with_time_zone(mut self, zone: impl Into<String>) -> Self {
        self.time_zone = Some(zone.into());
        self
    }

    /// Reports each call in the metrics `fencelock_job_*`, with `name` as the value of the label
    /// `name`. The metrics of the job's lock get the same label. The value is static, so that the
    /// number of series is bounded. Requires the `metrics` feature.
    ///
    /// A [repeated](Self::spawn) job also reports `fencelock_job_due_timestamp_seconds`. The value
    /// is initially the start time in the current period. It advances when a period is done on any
    /// machine. So it is in the past while the job is overdue. That includes a new job that is
    /// deployed after its [latest start](Self::with_latest_start). With
    /// [`any_result`](Self::any_result), a period is done even if its run has failed.
    ///
    /// The label `outcome` is the error of the acquisition, or one of these values:
    ///
    /// | Outcome | Meaning |
    /// |---|---|
    /// | `done` | the run has succeeded |
    /// | `skipped` | the period was already done |
    /// | `failed` | the body has failed. A spawned job also counts a panic |
    /// | `lost` | the lock was lost. A spawned job also counts a shutdown |
    /// | `cancelled` | the call was dropped, or the body has seen the stop signal |
    /// | `too_many_starts` | the period has no [starts](Self::with_max_starts) left |
    /// | `unrecorded` | the store failed after a success |
    /// | `no_result` | an earlier run has left no result, as after a crash |
    pub fn with_metric_label(mut self, name: &'static str) -> Self {
        self.lock = self.lock.with_metric_label(name);
        self.metric_label = Some(name);
        self
    }

    pub(super) fn report_options(&self) -> ReportOptions {
        ReportOptions {
            name: self.log().name.map(str::to_owned),
            metric_label: self.metric_label,
            any_result: self.any_result,
        }
    }

    pub(crate) fn run_info(&self, period: Period) -> Arc<RunInfo> {
        Arc::new(RunInfo {
            name: self.log().name.map(str::to_owned),
            lock: self.lock.clone(),
            period,
        })
    }

    /// The log of this job. A lock's name can be personal data, so the metric label is the
    /// fallback.
    pub(crate) fn log(&self) -> JobLog<'_> {
        let key = Some(self.lock.key().as_str());
        let key = key.filter(|_| self.lock.options().names_key());
        JobLog {
            name: self.name.as_deref().or(key).or(self.metric_label),
            keys: self.lock.keys_in_logs(),
        }
    }
}
