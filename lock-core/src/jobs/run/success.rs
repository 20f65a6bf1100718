//! Finishes a successful job: writes the entry that records the success, and then releases the
//! lock. Both steps are one unit of background work, so they survive a dropped future, a shutdown
//! and the end of the runtime.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::meter::Meter;
use crate::engine::client::StoreClient;
use crate::engine::lease::closed::ClosedLease;
use crate::jobs::notes::writer::NoteWriter;
use crate::runtime::clock::Moment;
use crate::runtime::spawner::{EndDelay, Job};
use crate::telemetry;
use crate::types::error::LockError;

pub(crate) struct Success {
    pub(crate) store: Arc<StoreClient>,
    /// `None` once the period is marked as done.
    pub(crate) note: Option<NoteWriter>,
    pub(crate) meter: Meter,
    pub(crate) running: Option<ClosedLease>,
    pub(crate) lock: ClosedLease,
}

impl Job for Success {
    type Output = Result<(), LockError>;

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
            running.release().await;
        }
        let loss = self
            .lock
            .release()
            .await
            .and_then(|released| released.loss());
        // After the end of a runtime, this may be a retried release, which does not prove a loss.
        if let (Some(reason), None) = (loss, delay) {
            telemetry::jobs::ended_without_lock(reason);
        }
        if recorded.is_err() && self.store.is_closed() {
            self.store.unrecorded_jobs.fetch_add(1, Ordering::SeqCst);
        }
        recorded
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
