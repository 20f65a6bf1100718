//! Spans, events and metrics, if the features `tracing` and `metrics` are on. None of them contains
//! an owner.
//!
//! Spans and events have the target `fencelock`. They contain the key only at level debug, because
//! keys may be personal data, unless `LockOptions::with_key_in_logs` allows more. Metrics have no
//! key, so that the number of their labels is limited. Background work reports its failures through
//! `report.rs`, with the text of `cause.rs`.
//!
//! | Metric | Type | Labels |
//! |---|---|---|
//! | `fencelock_acquisitions_total` | counter | `name`, `outcome` |
//! | `fencelock_wait_seconds` | histogram | `name`, `outcome` |
//! | `fencelock_hold_seconds` | histogram | `name` |
//! | `fencelock_held_locks` | gauge | `name` |
//! | `fencelock_waiting_callers` | gauge | `name` |
//! | `fencelock_renewals_total` | counter | `name`, `outcome` |
//! | `fencelock_losses_total` | counter | `name`, `reason` |
//! | `fencelock_releases_total` | counter | `name`, `outcome` |
//! | `fencelock_reclaims_total` | counter | `name` |
//! | `fencelock_slow_requests_total` | counter | |
//! | `fencelock_recovery_pauses_total` | counter | |
//! | `fencelock_quorum_failures_total` | counter | `member` |
#![cfg_attr(
    not(all(feature = "tracing", feature = "metrics")),
    allow(unused_variables, reason = "some arguments are for one feature only")
)]

/// Reports to each supported version of `metrics`, because a recorder sees only its own version.
#[cfg(feature = "metrics")]
macro_rules! metric {
    ($kind:ident($($key:tt)*).$update:ident($value:expr)) => {{
        metrics::$kind!($($key)*).$update($value);
        metrics_0_24::$kind!($($key)*).$update($value);
    }};
}

/// Reports a series of locks, whose label `name` is the [`MetricLabel`] in the second argument.
#[cfg(feature = "metrics")]
macro_rules! lock_metric {
    ($kind:ident($series:literal, $label:expr $(, $($others:tt)+)?).$update:ident($value:expr)) => {
        match $label.0 {
            // If all labels are literals, `metrics` neither allocates nor hashes.
            "" => metric!($kind($series, "name" => "" $(, $($others)+)?).$update($value)),
            name => metric!($kind($series, "name" => name $(, $($others)+)?).$update($value)),
        }
    };
}

pub(crate) mod cause;
#[cfg(feature = "metrics")]
pub(crate) mod counters;
pub(crate) mod elections;
#[cfg(feature = "calendar")]
pub(crate) mod job_metrics;
#[cfg(feature = "calendar")]
pub(crate) mod jobs;
pub(crate) mod loss_log;
pub(crate) mod outage_log;
pub(crate) mod report;
pub(crate) mod stderr;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use self::cause::Keys;
use self::report::{Report, Severity};
use crate::runtime::clock::Moment;
use crate::types::error::{BackendError, LockError, LossReason};
use crate::types::key::LockKey;
use crate::types::ownership::Ownership;

/// The kind of a lock in its metrics. Each held lock stores one, so it has no size without the
/// `metrics` feature.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MetricLabel(#[cfg(feature = "metrics")] &'static str);

impl MetricLabel {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self(
            #[cfg(feature = "metrics")]
            name,
        )
    }
}

/// Runs code of the application (a subscriber, a recorder, a waker) and catches its panic, because
/// locks are renewed and guards are dropped around it.
pub(crate) fn catch_panic(code: impl FnOnce()) {
    let _ = catch_unwind(AssertUnwindSafe(code));
}

/// Runs `acquire` in its own span.
pub(crate) fn in_acquire_span<F: Future>(
    key: &LockKey,
    acquire: F,
) -> impl Future<Output = F::Output> {
    cfg_select! {
        feature = "tracing" => {
            let span = tracing::debug_span!(target: "fencelock", "acquire", %key);
            tracing::Instrument::instrument(acquire, span)
        }
        _ => acquire,
    }
}

/// Runs `work` in the span that is current now, even if another task polls it.
pub(crate) fn in_current_span<F: Future>(work: F) -> impl Future<Output = F::Output> {
    cfg_select! {
        feature = "tracing" => tracing::Instrument::in_current_span(work),
        _ => work,
    }
}

/// An acquisition ended, with all its attempts.
pub(crate) fn acquired<T>(
    key: &LockKey,
    label: MetricLabel,
    start: Moment,
    result: &Result<T, LockError>,
) {
    let outcome = match result {
        Ok(_) => "acquired",
        Err(error) => outcome_of(error),
    };
    catch_panic(|| record_acquisition(key, label, start, outcome));
}

/// The caller dropped an acquisition.
pub(crate) fn cancelled(key: &LockKey, label: MetricLabel, start: Moment) {
    catch_panic(|| record_acquisition(key, label, start, "cancelled"));
}

fn record_acquisition(key: &LockKey, label: MetricLabel, start: Moment, outcome: &'static str) {
    #[cfg(any(feature = "tracing", feature = "metrics"))]
    let waited = start.elapsed();
    #[cfg(feature = "tracing")]
    tracing::debug!(target: "fencelock", %key, outcome, ?waited, "acquire");
    #[cfg(feature = "metrics")]
    if outcome == "acquired" {
        // The usual outcome is a literal, which is faster.
        lock_metric!(
            counter("fencelock_acquisitions_total", label, "outcome" => "acquired").increment(1)
        );
        lock_metric!(
            histogram("fencelock_wait_seconds", label, "outcome" => "acquired").record(waited)
        );
    } else {
        lock_metric!(
            counter("fencelock_acquisitions_total", label, "outcome" => outcome).increment(1)
        );
        lock_metric!(
            histogram("fencelock_wait_seconds", label, "outcome" => outcome).record(waited)
        );
    }
}

/// The lock is busy, and the caller waits for `pause` or a wake-up.
pub(crate) fn waiting(key: &LockKey, pause: Duration) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::trace!(target: "fencelock", %key, ?pause, "wait");
    });
}

/// A renewal ended, automatic or requested, with or without a response.
pub(crate) fn renewed(key: &LockKey, label: MetricLabel, outcome: &'static str) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::trace!(target: "fencelock", %key, outcome, "renew");
        #[cfg(feature = "metrics")]
        lock_metric!(counter("fencelock_renewals_total", label, "outcome" => outcome).increment(1));
    });
}

/// Counts a caller that waits for a busy lock, until it is dropped.
pub(crate) struct WaitingCaller(MetricLabel);

impl WaitingCaller {
    pub(crate) fn new(label: MetricLabel) -> Self {
        catch_panic(|| {
            #[cfg(feature = "metrics")]
            lock_metric!(gauge("fencelock_waiting_callers", label).increment(1.0));
        });
        Self(label)
    }
}

impl Drop for WaitingCaller {
    fn drop(&mut self) {
        let label = self.0;
        catch_panic(|| {
            #[cfg(feature = "metrics")]
            lock_metric!(gauge("fencelock_waiting_callers", label).decrement(1.0));
        });
    }
}

/// A lease begins.
pub(crate) fn granted(label: MetricLabel) {
    #[cfg(feature = "metrics")]
    catch_panic(|| lock_metric!(gauge("fencelock_held_locks", label).increment(1.0)));
}

/// A lease ended after `held`.
pub(crate) fn ended(label: MetricLabel, held: Duration) {
    catch_panic(|| {
        #[cfg(feature = "metrics")]
        {
            lock_metric!(histogram("fencelock_hold_seconds", label).record(held));
            lock_metric!(gauge("fencelock_held_locks", label).decrement(1.0));
        }
    });
}

/// A lock was lost after `held`. `names_key` allows the key at level info.
pub(crate) fn lost_lock(
    key: &LockKey,
    names_key: bool,
    label: MetricLabel,
    held: Duration,
    reason: LossReason,
) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        if names_key {
            tracing::info!(target: "fencelock", %key, %reason, ?held, "lost");
        } else {
            tracing::debug!(target: "fencelock", %key, %reason, ?held, "lost");
        }
        #[cfg(feature = "metrics")]
        {
            let reason = reason_name(reason);
            lock_metric!(counter("fencelock_losses_total", label, "reason" => reason).increment(1));
        }
    });
}

/// An outage is over in which `count` locks were lost. The first one was held for `held`, and
/// `cause` is the error of the last renewal before that loss.
pub(crate) fn lost(count: u64, reason: LossReason, held: Duration, cause: Option<&BackendError>) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        {
            let cause = cause.map(|error| Keys::AllHidden.store_cause(error));
            if count == 1 {
                tracing::warn!(target: "fencelock", %reason, ?held, cause, "a lock was lost");
            } else {
                tracing::warn!(target: "fencelock", count, %reason, ?held, cause, "locks were lost");
            }
        }
    });
}

/// No call has returned the loss of `count` locks. `description` is that of the last loss.
pub(crate) fn unnoticed_losses(count: u64, description: String) {
    let message = match count {
        1 => "a lock was lost, and its holder has not noticed, so its work may have overlapped \
              with another holder's"
            .to_owned(),
        _ => format!(
            "{count} locks were lost, and their holders have not noticed, so their work may have \
             overlapped with other holders'"
        ),
    };
    let report = Report {
        severity: Severity::MissedWork,
        message: &message,
        reason: Some(description),
        ..Report::default()
    };
    report.send();
}

/// A stop has refused the body of `LockGuard::spawn`, and no caller gets the error.
pub(crate) fn spawned_work_refused() {
    let report = Report {
        severity: Severity::MissedWork,
        message: "spawned work has not run, because the locks are being stopped",
        ..Report::default()
    };
    report.send();
}

/// A lease was handed off to the next waiter of this process.
pub(crate) fn handed_off(key: &LockKey, label: MetricLabel) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::debug!(target: "fencelock", %key, outcome = "passed_on", "release");
        #[cfg(feature = "metrics")]
        lock_metric!(
            counter("fencelock_releases_total", label, "outcome" => "passed_on").increment(1)
        );
    });
}

/// No release has succeeded, so the entry is left to expire. `is_first`: the first such case in
/// this outage. `cause` is the error of the last release.
pub(crate) fn left_to_expire(
    key: &LockKey,
    label: MetricLabel,
    is_first: bool,
    cause: Option<&BackendError>,
) {
    if is_first {
        let report = Report {
            message: "too many releases failed; some locks stay busy until their ttl expires",
            reason: cause.map(|error| Keys::Hidden(key).store_cause(error)),
            ..Report::default()
        };
        report.send();
    }
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::debug!(target: "fencelock", %key, "an unreleased lock is left to expire");
        #[cfg(feature = "metrics")]
        lock_metric!(
            counter("fencelock_releases_total", label, "outcome" => "left_to_expire").increment(1)
        );
    });
}

/// The store failed to keep a lock after its work was done, and no caller gets the error.
pub(crate) fn not_kept(error: &LockError) {
    let keys = error.key().map_or(Keys::AllHidden, Keys::Hidden);
    let report = Report {
        severity: Severity::MissedWork,
        message: "a lock was not kept for its period, so its work may run again too early",
        reason: Some(keys.cause(error)),
        ..Report::default()
    };
    report.send();
}

/// A release ended, with or without a response.
pub(crate) fn released(key: &LockKey, label: MetricLabel, result: &Result<Ownership, LockError>) {
    let outcome = match result {
        Ok(Ownership::Held) => "released",
        Ok(Ownership::Absent) => "expired",
        Ok(Ownership::Taken) => "taken_over",
        Err(error) => outcome_of(error),
    };
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::debug!(target: "fencelock", %key, outcome, "release");
        #[cfg(feature = "metrics")]
        if outcome == "released" {
            // The usual outcome is a literal, which is faster.
            lock_metric!(
                counter("fencelock_releases_total", label, "outcome" => "released").increment(1)
            );
        } else {
            lock_metric!(counter("fencelock_releases_total", label, "outcome" => outcome).increment(1));
        }
    });
}

/// A request to a member of a quorum failed. `warns` limits how often each member causes a warning.
pub(crate) fn member_failed(member: &str, error: &BackendError, warns: bool) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        {
            if warns {
                let reason = Keys::AllHidden.store_cause(error);
                tracing::warn!(
                    target: "fencelock",
                    member,
                    reason,
                    "a store of the quorum is failing"
                );
            }
            tracing::debug!(target: "fencelock", member, %error, "a store of the quorum failed");
        }
        #[cfg(feature = "metrics")]
        metric!(counter("fencelock_quorum_failures_total", "member" => member.to_owned()).increment(1));
    });
}

/// A request was slow, or has timed out. `is_first`: the store did not count as slow before.
///
/// The latency ends when the request's task is polled, so it includes any time for which the
/// runtime was blocked.
pub(crate) fn slow_request(latency: Duration, is_first: bool) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        if is_first {
            tracing::warn!(
                target: "fencelock",
                ?latency,
                "the store is slow, or the runtime was blocked"
            );
        }
        #[cfg(feature = "metrics")]
        metric!(counter("fencelock_slow_requests_total").increment(1));
    });
}

/// An attempt has met a new recovery pause, which `error` describes.
pub(crate) fn recovery_pause(error: &BackendError) {
    let report = Report {
        severity: Severity::MissedWork,
        message: "the store grants no new locks for a while",
        reason: Some(Keys::AllHidden.store_cause(error)),
        ..Report::default()
    };
    report.send();
    #[cfg(feature = "metrics")]
    catch_panic(|| metric!(counter("fencelock_recovery_pauses_total").increment(1)));
}

/// The store had lost the entry of `key`, and has confirmed that nobody else has had the lock.
pub(crate) fn reclaimed(key: &LockKey, names_key: bool, label: MetricLabel) {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::info!(
            target: "fencelock",
            key = names_key.then(|| tracing::field::display(key)),
            "a lock is still held after a restart or a failover of its store"
        );
        #[cfg(feature = "metrics")]
        lock_metric!(counter("fencelock_reclaims_total", label).increment(1));
    });
}

/// The request for a missing entry has failed. The holder's own error names only the missing entry.
pub(crate) fn reclaim_failed(error: &BackendError, keys: Keys<'_>) {
    let report = Report {
        message: "cannot reclaim a lock whose entry is missing, so the lock is lost",
        reason: Some(keys.store_cause(error)),
        ..Report::default()
    };
    report.send();
}

/// The deadline of a held lock is capped, because a request to shorten it may still reach the
/// store.
pub(crate) fn renewals_end() {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::warn!(
            target: "fencelock",
            "a lock is no longer renewed, because a request to shorten it may still arrive"
        );
    });
}

/// A waiter cannot subscribe, and polls.
pub(crate) fn wakeups_fail(error: &BackendError, keys: Keys<'_>) {
    let report = Report {
        severity: Severity::Info,
        message: "wake-ups fail, so waiters poll the store instead",
        reason: Some(keys.store_cause(error)),
        ..Report::default()
    };
    report.send();
}

/// A waiter has subscribed, after [`wakeups_fail`].
pub(crate) fn wakeups_work_again() {
    catch_panic(|| {
        #[cfg(feature = "tracing")]
        tracing::info!(target: "fencelock", "wake-ups work again");
    });
}

pub(crate) fn outcome_of(error: &LockError) -> &'static str {
    match error {
        LockError::Invalid { .. } => "invalid",
        LockError::Busy { .. } => "busy",
        LockError::TimedOut { .. } => "timed_out",
        LockError::Backend { .. } | LockError::Store { .. } => "backend",
        LockError::Unknown { .. } => "unknown",
        LockError::Late { .. } => "late",
        LockError::Lost { .. } => "lost",
        LockError::Conflict { .. } => "conflict",
        LockError::Unsupported { .. } => "unsupported",
        LockError::Closed { .. } => "closed",
        LockError::NoRuntime { .. } => "no_runtime",
        LockError::Entropy { .. } => "entropy",
        LockError::TooManyStarts { .. } => "too_many_starts",
        LockError::Stopped { .. } => "stopped",
    }
}

#[cfg(feature = "metrics")]
fn reason_name(reason: LossReason) -> &'static str {
    match reason {
        LossReason::Absent => "absent",
        LossReason::Taken => "taken",
        LossReason::Unconfirmed => "unconfirmed",
        LossReason::HeldTooLong => "held_too_long",
        LossReason::NoProgress => "no_progress",
        LossReason::ShutDown | LossReason::Released => "released",
    }
}
