//! Writes a *note*, the entry that records the state of a job's run. A note has no lease, so a
//! shutdown neither rejects nor releases it.
//!
//! An attempt creates the entry. If that lasts only for a day, a renewal extends it to its full
//! lifetime. A renewal also shows whether an attempt without a response was applied.
//!
//! A run can lose its lock without noticing. That run and its successor then choose the same key,
//! and the later of their successes finds the key occupied. It accepts a note of its own period,
//! and otherwise moves to a free key. The note that `any_result` writes before a run does neither,
//! because the occupied key is what stops a second start.

use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::{Found, JobRun, JobState, USED_UP};
use crate::api::lock::DistributedLock;
use crate::backend::{AcquireRequest, Attempt, Ownership, Renew, RenewRequest};
use crate::engine::client::{Budget, InFlightCall, Outcome, ReadTimeout, RejectionTimer};
use crate::engine::release::cleanup::CleanupGuard;
use crate::jobs::calendar::period::Period;
use crate::policy::{MAX_TTL, MIN_TTL, ResolvedOptions, Timeouts};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::spawner::{EndDelay, Job, Spawner};
use crate::telemetry;
use crate::telemetry::cause::Keys;
use crate::types::error::{BackendError, LockError};
use crate::types::holder::Holder;
use crate::types::owner::Owner;

/// A note, and the progress of writing it. Each method's future may be dropped, and the method
/// called again.
#[derive(Clone)]
pub(crate) struct NoteWriter {
    note: DistributedLock,
    /// Boxed, because the guard and the futures of a job contain this type.
    job: Box<DistributedLock>,
    period: Period,
    state: JobState,
    timeouts: Timeouts,
    /// The owner of the attempt that may have been applied.
    owner: Option<Owner>,
    is_granted: bool,
    has_attempted: bool,
    last_error: Option<LockError>,
}

impl NoteWriter {
    pub(crate) fn new(
        job: &DistributedLock,
        key: &str,
        state: JobState,
        period: &Period,
    ) -> Result<Self, LockError> {
        Ok(Self {
            note: job.labelled_note(key, state, period)?,
            job: Box::new(job.clone()),
            period: period.clone(),
            state,
            timeouts: ResolvedOptions::new(job.options())?.timeouts(),
            owner: None,
            is_granted: false,
            has_attempted: false,
            last_error: None,
        })
    }

    /// Lets other notes have the same key.
    pub(crate) fn shared(mut self) -> Self {
        self.note = self.note.shared();
        self
    }

    /// Like [`write`](Self::write), but leaves nothing to the background, where a retry could
    /// create the note again after it was removed.
    pub(crate) async fn write_completely(&mut self, last_try: Deadline) -> Result<(), LockError> {
        let _call = self.note.context.store.owned_call();
        self.repeat_steps(last_try).await
    }

    /// Writes the note, and retries failed requests until `last_try`. If only the renewal fails, it
    /// is retried in the background, because the note already lasts for a day. A shutdown reports a
    /// failure until then, because a job with a longer period would run again after that day.
    pub(crate) async fn write(&mut self, last_try: Deadline) -> Result<(), LockError> {
        let _call = self.note.context.store.owned_call();
        match self.repeat_steps(last_try).await {
            // A failure that is forgotten early makes no job run again.
            Err(_) if self.is_granted && self.state == JobState::Failed => {}
            Err(error) if self.is_granted => telemetry::not_kept(&error),
            result => return result,
        }
        let (mut writer, store) = (self.clone(), Arc::clone(&self.note.context.store));
        let count = usize::from(self.state != JobState::Failed);
        store.workload.unrecorded_jobs.fetch_add(count, SeqCst);
        let schedule = self.note.context.schedule(self.job.key())?;
        schedule.runtime().spawn(boxed(async move {
            let steps = boxed(writer.repeat_steps(Moment::now().after(MAX_TTL)));
            if let Some(Ok(())) = store.unless_closed(steps).await {
                store.workload.unrecorded_jobs.fetch_sub(count, SeqCst);
            }
        }));
        Ok(())
    }

    /// Continues an unfinished [`write`](Self::write) in the background, with one more try. The
    /// caller has counted the job as unrecorded, which a success takes back.
    pub(crate) fn finish_in_background(self, spawner: &Arc<Spawner>) {
        spawner.spawn(LastTry {
            _call: self.note.context.store.owned_call(),
            writer: self,
        });
    }

    /// Ends a [`write`](Self::write) that was dropped, without another attempt. Succeeds if the
    /// last one was applied.
    pub(crate) async fn give_up(&mut self) -> Result<(), LockError> {
        if self.is_granted {
            return self.write(Moment::now().after(Duration::ZERO)).await;
        }
        if self
            .renew(self.period.time_to_remember().max(MIN_TTL))
            .await?
        {
            return Ok(());
        }
        let late = || {
            self.failed(BackendError::transient(
                "the entry that records the job's run was written too late",
            ))
        };
        Err(self.last_error.clone().unwrap_or_else(late))
    }

    /// Releases, in the background, an entry that an attempt without a response may have created.
    pub(crate) fn take_back(&mut self) {
        let context = &self.note.context;
        let key = &self.note.key;
        self.is_granted = false;
        if let (Some(owner), Ok(schedule)) = (self.owner.take(), context.schedule(key)) {
            // The counted starts have this state too, but they are shared locks.
            if self.state == JobState::Started && self.note.at_most == 1 {
                context.store.workload.taken_back_notes.add(key, &owner);
            }
            let end = Moment::now().after(self.first_ttl(self.period.time_to_remember()));
            drop(CleanupGuard::for_attempt(
                &context.store,
                schedule.releases(),
                key,
                &owner,
                self.timeouts,
                end,
            ));
        }
    }

    /// Releases a note that is written, and waits for the first response. A failed release is
    /// retried in the background.
    pub(crate) async fn remove(&mut self) {
        let context = &self.note.context;
        let key = &self.note.key;
        let (Some(owner), Ok(schedule)) = (self.owner.take(), context.schedule(key)) else {
            return;
        };
        let end = Moment::now().after(self.period.time_to_remember());
        let store = &context.store;
        let releases = schedule.releases();
        let cleanup = CleanupGuard::for_attempt(store, releases, key, &owner, self.timeouts, end);
        let _ = cleanup.granted().start(Duration::ZERO).await;
    }

    async fn repeat_steps(&mut self, last_try: Deadline) -> Result<(), LockError> {
        let (store, start) = (Arc::clone(&self.note.context.store), Moment::now());
        let mut rejections = RejectionTimer::default();
        let mut outage = store.outages.retrying();
        while let Err(error) = self.steps().await {
            if start.elapsed() >= self.timeouts.extended {
                outage.failed(&error, Keys::Hidden(self.job.key()));
            }
            self.last_error = Some(error.clone());
            rejections
                .wait_for_retry(error, last_try.left(&Moment::now()))
                .await?;
        }
        outage.answered();
        Ok(())
    }

    async fn steps(&mut self) -> Result<(), LockError> {
        let time = self.period.time_to_remember();
        if time < MIN_TTL || self.renew(time).await? {
            return Ok(());
        }
        let ttl = self.first_ttl(time);
        self.create(ttl).await?;
        // Without a grant, another run has written the note, and that run extends it.
        if !self.is_granted || ttl == time || self.renew(time).await? {
            return Ok(());
        }
        Err(self.failed(BackendError::transient(
            "the store has lost the entry that records the job's run",
        )))
    }

    /// The note of a start blocks a run, and may have to be taken back. So its attempt lasts for at
    /// most a day, in case that fails.
    fn first_ttl(&self, lifetime: Duration) -> Duration {
        if self.state == JobState::Started {
            return lifetime.min(MAX_TTL);
        }
        self.note.store().capabilities.first_ttl(lifetime)
    }

    async fn create(&mut self, ttl: Duration) -> Result<(), LockError> {
        let owner = self
            .owner
            .insert(Owner::fresh(self.note.options().label())?)
            .clone();
        let request =
            AcquireRequest::new(&self.note.key, &owner, ttl).with_at_most(self.note.at_most);
        let is_retry = replace(&mut self.has_attempted, true);
        let error = match self.note.store().acquire(request, self.budget()).await {
            Outcome::Answered(Attempt::Granted(_)) => {
                self.is_granted = true;
                return Ok(());
            }
            Outcome::Answered(Attempt::Busy(busy)) => {
                self.owner = None;
                if self.state == JobState::Done {
                    if self.marks_period_as_done(&busy.holder, is_retry) {
                        return Ok(());
                    }
                    boxed(self.move_to_free_key()).await;
                }
                BackendError::transient(
                    "cannot write the job's note: another note occupies its key",
                )
            }
            Outcome::NotApplied(error) => error,
            Outcome::Unknown(error) => return Err(self.failed(error)),
        };
        self.owner = None;
        Err(self.failed(error))
    }

    /// Whether the `occupant` of the key is another run's note of this period. After a retry, a
    /// note with our own label may be a late copy of an earlier attempt, which its cleanup removes.
    fn marks_period_as_done(&self, occupant: &Holder, is_retry: bool) -> bool {
        let may_be_own = is_retry && occupant.label.as_deref() == self.note.options().label();
        !may_be_own && JobRun::parse(occupant).is_some_and(|run| run.is_of(&self.period))
    }

    /// Chooses the key for the next attempt. The key stays if no other is free, or the read fails.
    async fn move_to_free_key(&mut self) {
        let job = &self.job;
        let period = &self.period;
        if let Ok(Found::Room(key)) = job
            .find_note(USED_UP, period, ReadTimeout::Usual, Duration::ZERO)
            .await
            && let Ok(free) = job.note(key)
        {
            self.note.key = free.key;
        }
    }

    /// Returns whether the store has the entry of the last attempt.
    async fn renew(&mut self, time: Duration) -> Result<bool, LockError> {
        let Some(owner) = &self.owner else {
            return Ok(false);
        };
        let mut request = RenewRequest::new(&self.note.key, owner, time, Renew::Exactly);
        request.is_final = true;
        let outcome = self.note.store().renew_one(request, self.budget()).await;
        self.is_granted = outcome.into_result(self.job.key())? == Ownership::Held;
        if !self.is_granted {
            self.take_back();
        }
        Ok(self.is_granted)
    }

    /// Even the first request gets the extended timeout, because a shutdown leaves time for only
    /// one request.
    fn budget(&self) -> Budget {
        Budget::of(self.timeouts.extended)
    }

    fn failed(&self, error: BackendError) -> LockError {
        LockError::from_backend(self.job.key(), error)
    }
}

/// Finishes a note whose job was dropped. A failure is not logged, because the job has already
/// reported that its success was not recorded.
struct LastTry {
    writer: NoteWriter,
    /// Makes a shutdown wait, also before the task has started.
    _call: InFlightCall,
}

impl Job for LastTry {
    type Output = ();

    async fn run(&mut self, _delay: Option<EndDelay>) {
        let now = Moment::now().after(Duration::ZERO);
        if self.writer.write(now).await.is_ok() {
            self.writer
                .note
                .store()
                .workload
                .unrecorded_jobs
                .fetch_sub(1, SeqCst);
        }
    }
}
