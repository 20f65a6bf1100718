//! Past periods that a repeated job will not run again, and for which it has not seen a *note*, the
//! entry that marks a period as done.
//!
//! The job *settles* these periods while it is idle. It writes the missing note for a success of
//! its own, and otherwise checks whether another machine has succeeded. It forgets a period when
//! its note would have expired.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::due_time::DueTime;
use crate::engine::client::ReadTimeout;
use crate::engine::shutdown::{Call, InFlight};
use crate::jobs::calendar::period::Period;
use crate::jobs::notes::writer::NoteWriter;
use crate::jobs::notes::{Found, JobState, USED_UP};
use crate::jobs::once::OncePer;
use crate::runtime::clock::Moment;
use crate::runtime::spawner::Spawner;
use crate::types::error::LockError;

/// Makes `drain` wait for the run of a spawned job, and then for its note.
pub(super) type Drained = Option<Call<Arc<InFlight>>>;

#[derive(Default)]
pub(super) struct Unsettled {
    successes: Vec<LateSuccess>,
    /// Periods whose window has closed. Another machine may have run the job, or may still be
    /// running it. The error is from this process's last attempt to start the job.
    unknown: Vec<(Period, Option<LockError>)>,
    pub(super) due: DueTime,
}

/// A period whose body succeeded in this process, but whose note could not be written.
struct LateSuccess {
    period: Period,
    /// Keeps the progress of a write that has failed or was dropped, and the runtime that can
    /// finish it.
    note: Option<(NoteWriter, Arc<Spawner>)>,
    _drained: Drained,
}

impl Unsettled {
    pub(super) fn is_empty(&self) -> bool {
        self.successes.is_empty() && self.unknown.is_empty()
    }

    pub(super) fn add_success(&mut self, job: &OncePer, period: Period, drained: Drained) {
        job.lock
            .store()
            .workload
            .unrecorded_jobs
            .fetch_add(1, SeqCst);
        self.successes.push(LateSuccess {
            period,
            note: None,
            _drained: drained,
        });
        self.forget_old(job);
    }

    pub(super) fn add_unknown(&mut self, job: &OncePer, period: Period, error: Option<LockError>) {
        self.unknown.push((period, error));
        self.forget_old(job);
    }

    /// Writes the missing notes, with retries for up to `wait`, and logs the periods that are given
    /// up. It may be dropped and called again.
    pub(super) async fn settle(&mut self, job: &OncePer, wait: Duration) {
        self.forget_old(job);
        self.record_successes(job, wait).await;
        while let Some((period, error)) = self.unknown.last() {
            // Read the `running` marker first, because a run records its success before it releases
            // the marker.
            let running = job.lock.running_job(Duration::MAX).await;
            if running.is_some_and(|it| it.is_of(period)) {
                return;
            }
            match job
                .lock
                .find_note(USED_UP, period, ReadTimeout::Adaptive, Duration::MAX)
                .await
            {
                Ok(Found::Noted) => self.due.advance(job, period),
                Ok(_) => job.log().given_up(&period.to_string(), error.as_ref()),
                Err(_) => return,
            }
            self.unknown.pop();
        }
    }

    pub(super) async fn record_successes(&mut self, job: &OncePer, wait: Duration) {
        while let Some(success) = self.successes.last_mut()
            && success.record(job, wait).await.is_some()
        {
            success.close(job);
            self.successes.pop();
        }
    }

    fn forget_old(&mut self, job: &OncePer) {
        let is_old = |period: &mut Period| period.time_to_remember().is_zero();
        for mut success in self.successes.extract_if(.., |it| is_old(&mut it.period)) {
            success.close(job);
        }
        for (period, error) in self.unknown.extract_if(.., |it| is_old(&mut it.0)) {
            job.log().given_up(&period.to_string(), error.as_ref());
        }
    }
}

impl LateSuccess {
    /// Writes the note unless the period has one, with retries for up to `wait`. Returns `None`
    /// after any failure.
    ///
    /// This does not take the job's lock. A recovery pause would delay that lock, and another
    /// machine could then get it first, and repeat the run.
    async fn record(&mut self, job: &OncePer, wait: Duration) -> Option<()> {
        let period = &self.period;
        let end = Moment::now().after(wait);
        let (note, _) = match &mut self.note {
            Some(note) => note,
            // The key that was free for the run may have another note by now.
            None => match job
                .find_note_until(period, ReadTimeout::Adaptive, end)
                .await
                .ok()?
            {
                Found::Noted => return Some(()),
                Found::NoRoom => return None,
                Found::Room(key) => {
                    let note = NoteWriter::new(&job.lock, key, JobState::Done, period);
                    let schedule = job.lock.context.schedule(job.lock.key()).ok()?;
                    self.note
                        .insert((note.ok()?, Arc::clone(schedule.spawner())))
                }
            },
        };
        note.write(end).await.ok()
    }

    /// Leaves nothing to the background, because the period has its note or no longer needs one.
    fn close(&mut self, job: &OncePer) {
        self.note = None;
        job.lock
            .store()
            .workload
            .unrecorded_jobs
            .fetch_sub(1, SeqCst);
    }
}

impl Drop for LateSuccess {
    /// A note that is half written lasts only for a day.
    fn drop(&mut self) {
        if let Some((note, spawner)) = self.note.take() {
            note.finish_in_background(&spawner);
        }
    }
}
