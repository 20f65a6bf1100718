//! A repeated job that runs in its own task, and its handle.

use std::error::Error;
use std::iter::successors;
use std::ops::AsyncFnOnce;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use tokio::runtime::Handle;

use super::repeater::Repeater;
use crate::api::spawn::SendBody;
use crate::engine::shutdown::InFlight;
use crate::jobs::once::OncePer;
use crate::jobs::run::guard::PeriodGuard;
use crate::runtime::boxed::boxed;
use crate::telemetry::in_current_span;
use crate::types::error::LockError;

/// The handle of a background job. Created by [`OncePer::spawn`], and cheap to clone. As in tokio,
/// dropping it does not end the job.
///
/// ```
/// # use std::time::Duration;
/// # #[fixtures::example(memory)]
/// # async fn main(locks: lock_core::Locks) {
/// # let daily = locks.lock("report").once_per(lock_core::Per::Day);
/// let job = daily.spawn(async |_guard| Ok::<_, lock_core::LockError>(()));
/// assert!(!job.has_ended()); // for a liveness check
/// locks.stop(Duration::from_secs(20)).await; // stops all jobs, and waits for a running body
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct JobHandle(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// Closed by `stop`. Unlike a channel, it is ready even if the task has used up its cooperative
    /// scheduling budget.
    stop: Arc<InFlight>,
    /// Closed after the `result` is set.
    end: InFlight,
    result: OnceLock<Result<JobEnd, LockError>>,
}

/// Why a background job ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobEnd {
    /// [`JobHandle::stop`] was called.
    Stopped,
    /// The [`Locks`](crate::Locks) were stopped or shut down.
    ShutDown,
    /// The runtime shut down and dropped the job's task.
    Cancelled,
}

/// The job's side of the handle. Dropping it tells the handle that the job has ended.
struct Task(OncePer, Arc<State>);

/// An error that can be logged with its causes. `Kind` only keeps the two implementations from
/// overlapping.
#[diagnostic::on_unimplemented(
    message = "a job cannot log the error `{Self}`",
    note = "return a `std::error::Error + Send + Sync`, an `anyhow::Error`, a box or a string"
)]
pub trait BodyError<Kind> {
    fn into_box(self) -> Box<dyn Error>;
}

impl<E: Into<Box<dyn Error + Send + Sync>>> BodyError<()> for E {
    fn into_box(self) -> Box<dyn Error> {
        self.into()
    }
}

impl BodyError<Self> for Box<dyn Error> {
    fn into_box(self) -> Self {
        self
    }
}

impl OncePer {
    /// Runs `body` once per period across all machines, in a task of the current runtime. Call it
    /// on each replica of a service. The job repeats until it is [stopped](JobHandle::stop), or the
    /// [`Locks`](crate::Locks) are [stopped](crate::Locks::stop) or shut down.
    ///
    /// | When | The job |
    /// |---|---|
    /// | a period begins, or its [offset](Self::with_offset) is reached | runs the body, unless the period is done. If that time has already passed, it starts immediately |
    /// | the lock is busy | waits until the [latest start](Self::with_latest_start), regardless of the lock's wait, and runs the body if the period is still not done |
    /// | the body returns `Err` or panics, or the lock is lost | releases the lock, and [retries](Self::with_max_retries). The backoff starts at a hundredth of the period, at most 10 s, and doubles up to a tenth. With a [limit on starts](Self::with_max_starts), all replicas share a longer backoff |
    /// | the release after a success reveals that the lock was lost | counts the period as done, and logs that another run may have overlapped |
    /// | a run is killed | runs on another replica. A few seconds after that start, it logs that a run has left no result, and counts the outcome `no_result`. It can miss a run that died within its first two round trips |
    /// | the store fails | keeps retrying. If the body has succeeded, it retries only the write that records the success |
    /// | the latest start passes without a success | logs that, and does not catch up. If no replica was running, the next run logs the gap |
    ///
    /// The job follows the wall clock, and notices a system suspend or a clock change within 10 s.
    ///
    /// `body` is an `async move` closure, and is cloned for each run: let it capture an `Arc` or a
    /// pool. Its error can be a `std` error, an `anyhow` error, a boxed error or a string. The job
    /// logs that error with its causes and the job's [name](Self::with_name). With the feature
    /// `tracing`, each run is in the span of this call.
    ///
    /// A job that can never run ends, and logs why: see [`JobHandle::ended`]. If the first start is
    /// not due yet, the job reads the store once, and logs an error such as a missing table. After
    /// a successful read, the job retries for two minutes if its first start fails with a permanent
    /// error. It always does so for a missing table. A job that has run before keeps trying after a
    /// permanent error, such as a wrong password, and logs it.
    ///
    /// Without a tracing subscriber, the job prints its failures to standard error, each at most
    /// once a minute. That output never includes the body's error, which may contain secrets.
    ///
    /// ```
    /// # use std::sync::Arc;
    /// # use lock_core::{Locks, Per};
    /// # struct App;
    /// # impl App { async fn report(&self, day: &str) -> std::io::Result<()> { Ok(()) } }
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) {
    /// # let app = Arc::new(App);
    /// let daily = locks.lock("report").once_per(Per::Day).with_name("report");
    /// let job = daily.spawn(async move |guard| app.report(guard.period().name()).await);
    /// # }
    /// ```
    pub fn spawn<T, E, Kind, F>(&self, body: F) -> JobHandle
    where
        E: BodyError<Kind>,
        F: AsyncFnOnce(&PeriodGuard) -> Result<T, E> + Clone + Send + 'static,
        F: for<'a> SendBody<'a, Result<T, E>, PeriodGuard>,
    {
        let task = Task(self.clone(), Arc::default());
        let handle = JobHandle(Arc::clone(&task.1));
        match Repeater::new(self, true) {
            // `Repeater::new` has verified that there is a runtime.
            Ok(Some(mut repeater)) => {
                drop(Handle::current().spawn(boxed(in_current_span(async move {
                    let mut stop = pin!(repeater.or_shutdown(task.1.stop.closed()));
                    loop {
                        let mut run = match repeater.next_run(stop.as_mut()).await {
                            Ok(Some(run)) => run,
                            ended => return task.end(ended.err()),
                        };
                        run.guard.stop.follow(&task.1.stop);
                        let body = body.clone();
                        let body = async {
                            let result = body.start(&run.guard).await;
                            result
                                .map(drop)
                                .map_err(|error| with_causes(&*error.into_box()))
                        };
                        let result = run.poll_body(pin!(body), stop.as_mut()).await;
                        repeater.finish(run, result, stop.as_mut()).await;
                    }
                }))))
            }
            ended => task.end(ended.err()),
        }
        handle
    }
}

impl JobHandle {
    /// Tells the job not to start another run, and returns immediately. A running body gets the
    /// [stop signal](PeriodGuard::stopped), and continues until it returns: [`ended`](Self::ended)
    /// and [`drain`](crate::Locks::drain) wait for it.
    pub fn stop(&self) {
        self.0.stop.close(|| {});
    }

    /// Whether the job has ended, and so never runs again. Use it in a liveness check.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.end.is_closed()
    }

    /// Waits until the job has ended, and returns why. After [`stop`](Self::stop), that is when a
    /// running body has finished and its result is recorded. If the store fails to record it,
    /// [`shutdown`](crate::Locks::shutdown) returns `false`.
    ///
    /// ```
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) -> Result<(), lock_core::LockError> {
    /// # let daily = locks.lock("report").once_per(lock_core::Per::Day);
    /// # let job = daily.spawn(async |_guard| Ok::<_, lock_core::LockError>(()));
    /// job.stop();
    /// job.ended().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of [`OncePer::repeat`], for a job that can never run.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn ended(&self) -> Result<JobEnd, LockError> {
        self.0.end.closed().await;
        self.0
            .result
            .get()
            .cloned()
            .unwrap_or(Ok(JobEnd::Cancelled))
    }
}

impl Task {
    fn end(&self, error: Option<LockError>) {
        let Self(job, state) = self;
        let _ = state.result.set(match error {
            Some(error) => {
                job.log().cannot_run(&error);
                Err(error)
            }
            None if state.stop.is_closed() => Ok(JobEnd::Stopped),
            None => Ok(JobEnd::ShutDown),
        });
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.1.end.close(|| {});
    }
}

/// The message of `error`, followed by each cause that the message does not already end with.
fn with_causes(error: &dyn Error) -> String {
    let causes = successors(error.source(), |it| (*it).source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| {
        if text.ends_with(&cause) {
            text
        } else {
            format!("{text}: {cause}")
        }
    })
}
