//! What the answers of one member say about it: how fast it is, and whether it fails.
//!
//! Every answer counts, also one that comes after the caller has gone.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::runtime::clock::Moment;
use crate::telemetry;
use crate::types::error::{BackendError, BackendErrorKind};

/// A member is given up after this long without an answer, or after twice its usual time.
const SILENCE_LIMIT: Duration = Duration::from_secs(1);

/// The least time between two warnings about one member.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Health {
    /// The member's name in logs and metrics.
    name: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// How long the last answer took.
    latency: Duration,
    /// When the first request after the last answer was sent.
    silent_since: Option<Moment>,
    is_failing: bool,
    was_reached: bool,
    warned: Option<Moment>,
}

impl Health {
    pub(super) fn new(name: String) -> Self {
        let state = Mutex::default();
        Self { name, state }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Records that a request is sent now, and returns this moment.
    pub(super) fn record_request(&self) -> Moment {
        let now = Moment::now();
        self.state().silent_since.get_or_insert(now);
        now
    }

    /// Records the end of the request that was `sent`.
    pub(super) fn record_answer(&self, sent: Moment, error: Option<&BackendError>) {
        let mut state = self.state();
        state.was_reached |= error.is_none_or(BackendError::may_have_been_applied);
        state.is_failing = false;
        if error.is_none_or(is_lasting) {
            (state.latency, state.silent_since) = (sent.elapsed(), None);
        }
        // Other errors are about the request, and not about the member.
        let failure = error.filter(|error| {
            use BackendErrorKind::{Closed, Permanent, Transient, Unknown};
            matches!(error.kind(), Transient | Unknown | Permanent | Closed)
        });
        if let Some(failure) = failure {
            self.report(state, failure);
        }
    }

    /// Records a request that was given up, or not sent at all.
    pub(super) fn record_failure(&self, failure: &BackendError) {
        self.report(self.state(), failure);
    }

    fn report(&self, mut state: MutexGuard<'_, State>, failure: &BackendError) {
        state.is_failing = true;
        let is_due = |warned: Moment| warned.elapsed() >= WARNING_INTERVAL;
        let warns = state.warned.is_none_or(is_due);
        if warns {
            state.warned = Some(Moment::now());
        }
        drop(state);
        telemetry::member_failed(&self.name, failure, warns);
    }

    /// Whether its last request has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.state().is_failing
    }

    /// Whether any request may have been applied there.
    pub(super) fn was_reached(&self) -> bool {
        self.state().was_reached
    }

    /// How long it has left requests without an answer.
    pub(super) fn silence(&self) -> Duration {
        self.state().silence()
    }

    /// How long an answer takes at least, as far as is known.
    pub(super) fn delay(&self) -> Duration {
        let state = self.state();
        state.latency.max(state.silence())
    }

    /// How much longer an answer may be expected. Zero if the member is given up.
    pub(super) fn time_to_answer(&self) -> Duration {
        let state = self.state();
        let limit = state.latency.saturating_mul(2).max(SILENCE_LIMIT);
        limit.saturating_sub(state.silence())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn silence(&self) -> Duration {
        self.silent_since
            .map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// Whether the member would answer the same again.
pub(super) fn is_lasting(error: &BackendError) -> bool {
    !matches!(
        error.kind(),
        BackendErrorKind::Transient | BackendErrorKind::Unknown
    )
}
