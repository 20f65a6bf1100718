//! The application's work under the locks of one client, and how far a stop has got.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

#[cfg(feature = "calendar")]
use super::abandoned::AbandonedAttempts;
use crate::engine::shutdown::InFlight;

/// What `Locks::drain`, `Locks::stop` and a shutdown wait for, and what they report.
#[derive(Default)]
pub(crate) struct Workload {
    /// Counts the scheduled jobs whose future is being polled right now, or has just completed. A
    /// shutdown stops polling the jobs, and waits for this count to reach zero before it releases
    /// any lock, so that no job succeeds after its lock was released.
    pub(crate) job_polls: Arc<InFlight>,
    /// Counts the work in progress that `Locks::drain` waits for: the tasks started by
    /// `LockGuard::spawn`, and the current runs of jobs started by `OncePer::spawn`.
    pub(crate) spawned: Arc<InFlight>,
    /// Counts the bodies and the runs of jobs that `Locks::stop` waits for.
    pub(crate) bodies: Arc<InFlight>,
    /// Set in the second half of a stop, in which only running bodies may start further work.
    pub(crate) admits_only_nested_work: AtomicBool,
    /// Whether a shutdown has begun while such work was running, or a stop has refused work without
    /// its caller noticing.
    pub(crate) has_cancelled_work: AtomicBool,
    /// Closed when `Locks::stop` or a shutdown begins. It stops the jobs and the standbys.
    pub(crate) stopping: InFlight,
    /// The number of jobs that have succeeded but may run again, because the store entry that
    /// records the success has not been written, or would expire too early.
    pub(crate) unrecorded_jobs: AtomicUsize,
    /// The entries that wrongly record a scheduled job as started. This process wrote them, but
    /// then did not start the job. It has tried to delete them, but the store may still have them,
    /// so they are no proof that the job has run.
    #[cfg(feature = "calendar")]
    pub(crate) taken_back_notes: AbandonedAttempts,
}
