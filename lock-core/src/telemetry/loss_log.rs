//! Warnings about lost locks: one for all locks that are lost in an outage, and a limited number
//! for the losses that no holder has noticed.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crate::runtime::clock::Moment;
use crate::runtime::mutex::lock;
use crate::telemetry::{self, MetricLabel};
use crate::types::error::{BackendError, LockError, LossReason};
use crate::types::key::LockKey;

/// An outage is over when no lock was lost for this time.
const QUIET: Duration = Duration::from_secs(5);

/// The unreported losses of one [`Locks`](crate::Locks) and its clones.
///
/// They are reported when the outage is over, or when no lock is left that could be lost too.
#[derive(Default)]
pub(crate) struct LossLog {
    /// The number of locks that are held.
    held: AtomicUsize,
    /// Whether there are any losses, so that acquiring and releasing need not lock the mutex.
    has_losses: AtomicBool,
    /// One for each reason.
    losses: Mutex<Vec<Losses>>,
    /// When an entry was last left to expire because its release failed.
    left_to_expire: Mutex<Option<Moment>>,
    /// The error of the last call that renewed locks. `None` if that call succeeded.
    renewal_error: Mutex<Option<BackendError>>,
    unnoticed: Mutex<Unnoticed>,
}

/// The losses that no call has returned.
#[derive(Default)]
struct Unnoticed {
    last_report: Option<Moment>,
    /// How many losses have occurred since that report, and the description of the last one.
    unreported: Option<(u64, String)>,
}

/// Locks that were lost for the same reason.
struct Losses {
    reason: LossReason,
    count: u64,
    /// How long the first one was held.
    held: Duration,
    /// Why the store did not confirm the renewals of the first one, if that is known.
    cause: Option<BackendError>,
    last: Moment,
}

impl LossLog {
    /// A lock was granted, or handed off by another holder.
    pub(crate) fn granted(&self, label: MetricLabel) {
        self.held.fetch_add(1, Ordering::Relaxed);
        telemetry::granted(label);
    }

    /// A lock that was granted at `granted` has ended. `names_key` allows its key in the log.
    pub(crate) fn ended(
        &self,
        key: &LockKey,
        names_key: bool,
        label: MetricLabel,
        granted: Moment,
        reason: LossReason,
    ) {
        let is_lost = reason.is_loss();
        if is_lost || cfg!(feature = "metrics") {
            let now = Moment::now();
            let held = granted.until(&now);
            telemetry::ended(label, held);
            if is_lost {
                telemetry::lost_lock(key, names_key, label, held, reason);
                self.add(reason, held, now);
            }
        }
        // Decrement after adding the loss, so that the last of several threads reports all losses.
        if self.held.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.report(|_| true);
        }
    }

    /// A lock was lost, and no call returns that. `key` is set if the log may show it.
    ///
    /// A loss that closely follows a report is only counted. For the first such loss, this returns
    /// the delay after which the caller must call [`report_unnoticed`](Self::report_unnoticed).
    #[must_use]
    pub(crate) fn unnoticed(&self, key: Option<&LockKey>, reason: LossReason) -> Option<Duration> {
        let description = match key {
            Some(key) => LockError::lost(key, reason).to_string(),
            None => reason.to_string(),
        };
        let mut unnoticed = lock(&self.unnoticed);
        let earlier = unnoticed.unreported.take().map_or(0, |(count, _)| count);
        unnoticed.unreported = Some((earlier.saturating_add(1), description));
        let since_report = unnoticed.last_report.map_or(QUIET, |last| last.elapsed());
        drop(unnoticed);
        let delay = QUIET.saturating_sub(since_report);
        if delay.is_zero() {
            self.report_unnoticed();
            return None;
        }
        (earlier == 0).then_some(delay)
    }

    /// Reports the unnoticed losses that were only counted so far.
    pub(crate) fn report_unnoticed(&self) {
        let mut unnoticed = lock(&self.unnoticed);
        if let Some((count, description)) = unnoticed.unreported.take() {
            unnoticed.last_report = Some(Moment::now());
            drop(unnoticed);
            telemetry::unnoticed_losses(count, description);
        }
    }

    /// A call has renewed locks, or has failed with `error`.
    pub(crate) fn renewed(&self, error: Option<&BackendError>) {
        *lock(&self.renewal_error) = error.cloned();
    }

    /// The entry of `key` is left to expire. `cause` is the error of its last release.
    pub(crate) fn left_to_expire(
        &self,
        key: &LockKey,
        label: MetricLabel,
        cause: Option<&BackendError>,
    ) {
        let now = Moment::now();
        let last = lock(&self.left_to_expire).replace(now);
        let is_first = last.is_none_or(|last| last.until(&now) >= QUIET);
        telemetry::left_to_expire(key, label, is_first, cause);
    }

    /// Reports the losses of outages that are over. Called after renewals and acquisitions.
    pub(crate) fn check(&self) {
        self.report(|losses| losses.last.elapsed() >= QUIET);
    }

    fn report(&self, is_over: impl FnMut(&mut Losses) -> bool) {
        if !self.has_losses.load(Ordering::Relaxed) {
            return;
        }
        let over = {
            let mut losses = self.losses();
            let over: Vec<_> = losses.extract_if(.., is_over).collect();
            self.has_losses.store(!losses.is_empty(), Ordering::Relaxed);
            over
        };
        // Log without holding the mutex, because a subscriber may use locks itself.
        for losses in over {
            let cause = losses.cause.as_ref();
            telemetry::lost(losses.count, losses.reason, losses.held, cause);
        }
    }

    fn add(&self, reason: LossReason, held: Duration, now: Moment) {
        let mut losses = self.losses();
        self.has_losses.store(true, Ordering::Relaxed);
        if let Some(known) = losses.iter_mut().find(|known| known.reason == reason) {
            (known.count, known.last) = (known.count.saturating_add(1), now);
            return;
        }
        let renewal_error = lock(&self.renewal_error).clone();
        losses.push(Losses {
            cause: renewal_error.filter(|_| reason == LossReason::Unconfirmed),
            reason,
            count: 1,
            held,
            last: now,
        });
    }

    fn losses(&self) -> MutexGuard<'_, Vec<Losses>> {
        lock(&self.losses)
    }
}
