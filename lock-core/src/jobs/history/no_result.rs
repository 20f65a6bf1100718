//! Reports a run that has left no result, because its own process cannot.
//!
//! A result is written in the background, so it can arrive after the next run has started, as in a
//! graceful shutdown. The report therefore waits for as long as a shutdown waits for that write.

use std::pin::pin;

use futures_util::future::{select, try_join_all};
use tokio::runtime::Handle;

use super::event::{JobFailure, JobOutcome};
use super::reader::{event_of, is_later};
use super::record::{FAILURE, Record, Records, SUCCESS};
use super::recorder::{Writer, shutdown_grace};
use crate::backend::kit::Backoff;
use crate::jobs::notes::{JobRun, JobState, USED_UP};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::telemetry::jobs::JobLog;
use crate::telemetry::{catch_panic, job_metrics};
use crate::types::error::LockError;

/// The options of a job that the report needs.
#[derive(Clone)]
pub(crate) struct ReportOptions {
    pub(crate) name: Option<String>,
    pub(crate) metric_label: Option<&'static str>,
    pub(crate) any_result: bool,
}

impl Writer {
    /// Finds a run with `any_result` that has used up an earlier period than that of `next`, and
    /// has died before its first record.
    pub(super) async fn unrecorded_run(
        &self,
        records: &Records,
        next: &Record,
    ) -> Result<Option<Record>, LockError> {
        let results = || records.success.iter().chain(&records.failure);
        // Without any result, the history may have been deleted.
        let has_gap = results().next().is_some()
            && results().all(|it| Some(&it.event.period) != self.previous_period.as_ref());
        if !self.report.any_result || next.event.outcome == JobOutcome::Skipped || !has_gap {
            return Ok(None);
        }
        let notes = try_join_all(USED_UP.iter().map(|key| self.read(key))).await?;
        let runs = notes.iter().flatten().filter_map(JobRun::parse);
        let last = runs
            .filter(|run| run.state == JobState::Started && run.period != next.event.period)
            .filter_map(|run| event_of(&run))
            .max_by_key(|event| event.time);
        let unrecorded = last.filter(|last| results().all(|it| is_later(last, &it.event)));
        Ok(unrecorded.map(Record::new))
    }

    /// Reports the run of `start` in the background, unless its result still arrives.
    pub(super) fn report_no_result(&self, start: Record) {
        let writer = self.clone();
        let call = self.job.context.store.owned_call();
        Handle::current().spawn(boxed(async move {
            let report = pin!(async {
                if !writer.result_arrives(&start).await {
                    writer.send_report(&start.event.period);
                }
            });
            select(report, pin!(writer.out_of_time())).await;
            drop(call);
        }));
    }

    /// Polls, because the result of the next run can replace that of `start`. A shutdown of this
    /// process ends the wait.
    async fn result_arrives(&self, start: &Record) -> bool {
        let store = self.job.store();
        let began = Moment::now();
        let mut backoff = Backoff::default();
        let is_result = |record: Record| {
            // A run that is known only from its note has no ID, but is the only run of its period.
            let is_only_run = start.event.outcome == JobOutcome::Started;
            (record.run == start.run || is_only_run && record.event.period == start.event.period)
                && record.event.outcome != JobOutcome::Failed(JobFailure::NoResult)
        };
        loop {
            let left = shutdown_grace().saturating_sub(began.elapsed());
            let is_last = store.is_closed() || left.is_zero();
            let stored = try_join_all([SUCCESS, FAILURE].map(|key| self.read(key))).await;
            let stored = stored.unwrap_or_default();
            let has_result = stored
                .iter()
                .flatten()
                .filter_map(Record::parse)
                .any(is_result);
            if has_result || is_last {
                return has_result;
            }
            let pause = pin!(timer::sleep(backoff.next_pause().min(left)));
            store.unless_closed(pause).await;
        }
    }

    fn send_report(&self, period: &str) {
        let log = JobLog {
            name: self.report.name.as_deref(),
            keys: self.job.keys_in_logs(),
        };
        log.no_result(period);
        if let Some(name) = self.report.metric_label {
            catch_panic(|| job_metrics::ended(name, "no_result", None, None));
        }
    }
}
