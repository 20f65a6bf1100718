//! Finishes a successful job: writes the entry that records the success, and then releases the
//! lock. Both steps are one unit of background work, so they survive a dropped future, a shutdown
//! and the end of the runtime.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::meter::Meter;
use crate::api::body::Work;
use crate::api::lock::DistributedLock;
use crate::engine::lease::closed::ClosedLease;
use crate::jobs::calendar::period::Period;
use crate::jobs::notes::writer::NoteWriter;
use crate::runtime::clock::Moment;
use crate::runtime::spawner::{EndDelay, Job};
use crate::telemetry::jobs::JobLog;
use crate::types::error::LockError;

pub(crate) struct Success {
    pub(crate) run: Arc<RunInfo>,
    /// `None` once the period is marked as done.
    pub(crate) note: Option<NoteWriter>,
    pub(crate) meter: Meter,
    pub(crate) running: Option<ClosedLease>,
    pub(crate) lock: ClosedLease,
    /// Keeps a graceful stop waiting until the success is recorded.
    pub(crate) _work: Option<Work>,
}

/// The job and the period of a run.
#[derive(Debug)]
pub(crate) struct RunInfo {
    /// A name of the job that the log may show.
    pub(crate) name: Option<String>,
    pub(crate) lock: DistributedLock,
    pub(crate) period: Period,
}

/// The failures of a [`Success`]. Those that no caller takes out are reported when this value is
/// dropped, so they are not lost with a dropped future.
pub(crate) struct Failures {
    run: Arc<RunInfo>,
    /// Why the success is not recorded.
    pub(crate) unrecorded: Option<LockError>,
    /// The loss that the release has revealed.
    pub(crate) loss: Option<LockError>,
}

impl Failures {
    /// For a [`Success`] that could not run to its end.
    pub(crate) const fn unrecorded(run: Arc<RunInfo>, error: LockError) -> Self {
        Self {
            run,
            unrecorded: Some(error),
            loss: None,
        }
    }
}

impl Drop for Failures {
    fn drop(&mut self) {
        let log = JobLog {
            name: self.run.name.as_deref(),
            keys: self.run.lock.keys_in_logs(),
        };
        if let Some(error) = &self.unrecorded {
            log.not_recorded(&self.run.period.to_string(), error);
        }
        if let Some(error) = &self.loss {
            log.finished_without_lock(&self.run.period.to_string(), error);
        }
    }
}

impl Job for Success {
    type Output = Failures;

    async fn run(&mut self, delay: Option<EndDelay>) -> Self::Output {
        let recorded = match &mut self.note {
            Some(note) => write_while_held(note, &mut self.lock).await,
            None => Ok(()),
        };
        self.note = None;
        self.meter.end(if recorded.is_ok() {
            Meter::DONE
        } else {
            "unrecorded"
        });
        // Release the `running` marker before the lock, so that the next holder can acquire it.
        if let Some(running) = &self.running {
            let _ = running.release().await;
        }
        let released = self.lock.release().await;
        let store = self.run.lock.store();
        if recorded.is_err() && store.is_closed() {
            store
                .workload
                .unrecorded_jobs
                .fetch_add(1, Ordering::SeqCst);
        }
        Failures {
            run: Arc::clone(&self.run),
            unrecorded: recorded.err(),
            // After the end of a runtime, this may be a retried release, which proves no loss.
            loss: released
                .err()
                .filter(|error| error.is_lost() && delay.is_none()),
        }
    }
}

/// Tries to write the note for as long as the lock lasts. After that, another machine may run the
/// job, and need the same key for its own note.
async fn write_while_held(note: &mut NoteWriter, lock: &mut ClosedLease) -> Result<(), LockError> {
    let no_limit = Moment::now().after(Duration::MAX);
    if let Either::Left((written, _)) =
        select(pin!(note.write(no_limit)), pin!(lock.keep_alive())).await
    {
        return written;
    }
    note.give_up().await
}
