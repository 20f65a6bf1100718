//! The parts of `__cli` that concern jobs.

use super::notes::starts::STARTS;
use super::notes::{KEPT, RUNNING};
pub use super::timer::single_call::AfterBackoff;
use super::{JobFailure, OncePer, PeriodGuard};
use crate::api::lock::DistributedLock;
use crate::api::locks::Locks;
use crate::types::error::LockError;
use crate::types::key::LockKey;

/// Makes a single call wait for any holder and for the backoff, until its period is done or ends.
/// The lock's wait then limits only the time in which the store fails.
pub const fn as_standby(mut job: OncePer) -> OncePer {
    job.is_standby = true;
    job
}

/// Like `acquire` if it `waits`, and otherwise like `try_acquire`, but the job starts only after
/// the backoff of `with_max_starts`. It reports no metrics.
///
/// # Errors
///
/// As for [`OncePer::acquire`].
pub async fn acquire_after_backoff(job: &OncePer, waits: bool) -> Result<AfterBackoff, LockError> {
    job.acquire_after_backoff(waits).await
}

/// Marks the period as done without a success, as `any_result` does before a run.
///
/// # Errors
///
/// If the lock is lost, or the store fails.
pub async fn use_up_period(guard: &mut PeriodGuard) -> Result<(), LockError> {
    guard.use_up_period().await
}

/// Like [`PeriodGuard::failed_with`]. It records the signal or the exit code as the `cause`, and
/// says separately whether the job `was_stopped`.
pub async fn failed_with(guard: PeriodGuard, cause: JobFailure, was_stopped: bool) {
    guard.record_failure(cause, was_stopped).await;
}

/// Whether a job has succeeded but may run again, because the store entry that records the success
/// has not been written or extended.
#[must_use]
pub fn has_unrecorded_job(locks: &Locks) -> bool {
    locks.has_unrecorded_job()
}

/// Records that the work under `lock` is done, after `keep_for`. Then [`is_only_kept`] can
/// distinguish the lock from one whose holder hangs. Takes three round trips.
///
/// # Errors
///
/// As for [`DistributedLock::try_acquire`]. The lock is kept in any case.
pub async fn note_as_kept(lock: &DistributedLock) -> Result<(), LockError> {
    lock.note_as_kept().await
}

/// Whether `lock` is busy only because it is kept after work that is done.
///
/// # Errors
///
/// As for [`DistributedLock::status`].
pub async fn is_only_kept(lock: &DistributedLock) -> Result<bool, LockError> {
    lock.is_only_kept().await
}

/// The key of the note of [`note_as_kept`]. `None` if `key` is too long to have notes.
#[must_use]
pub fn kept_key(key: &LockKey) -> Option<LockKey> {
    key.__helper(KEPT)
}

/// The key of the marker of a running job. `None` if `key` is too long to have notes.
#[must_use]
pub fn running_key(key: &LockKey) -> Option<LockKey> {
    key.__helper(RUNNING)
}

/// The key of the counted starts of a job. `None` if `key` is too long to have notes.
#[must_use]
pub fn starts_key(key: &LockKey) -> Option<LockKey> {
    key.__helper(STARTS)
}
