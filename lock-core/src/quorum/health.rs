//! The health of one member: how fast it responds, and whether its requests fail.
//!
//! Every response counts, even one that arrives after the caller has stopped waiting.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crate::runtime::clock::Moment;
use crate::runtime::mutex::lock;
use crate::telemetry;
use crate::types::error::{BackendError, BackendErrorKind};

/// A member that responds within this time never counts as slow.
pub(super) const MIN_PATIENCE: Duration = Duration::from_millis(100);

/// A caller that needs a member's response waits until the member has been unresponsive for this
/// long, or for twice its last latency if that is longer.
const SILENCE_LIMIT: Duration = Duration::from_secs(1);

/// The minimum time between two warnings about one member.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Health {
    /// The member's name in logs and metrics.
    name: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// How long the last response took.
    latency: Duration,
    /// When the oldest request since the member's last response was sent. `None` if there is no
    /// such request.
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

    /// Records the result of the request that was sent at `sent`.
    pub(super) fn record_answer(&self, sent: Moment, error: Option<&BackendError>) {
        let mut state = self.state();
        state.was_reached |= error.is_none_or(BackendError::may_have_been_applied);
        state.is_failing = false;
        if error.is_none_or(is_lasting) {
            (state.latency, state.silent_since) = (sent.elapsed(), None);
        }
        // Only these kinds count against the member. A conflict or an invalid value is a fault of
        // the request.
        let failure = error.filter(|error| {
            use BackendErrorKind::{Closed, Permanent, Transient, Unknown};
            matches!(error.kind(), Transient | Unknown | Permanent | Closed)
        });
        if let Some(failure) = failure {
            self.report(state, failure);
        }
    }

    /// Records a failure without a response from the member: a request that timed out or was not
    /// sent.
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

    /// Whether the last request to the member has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.state().is_failing
    }

    /// Whether the member may have applied any request of this client.
    pub(super) fn was_reached(&self) -> bool {
        self.state().was_reached
    }

    /// How long the member has had pending requests without responding.
    pub(super) fn silence(&self) -> Duration {
        self.state().silence()
    }

    /// The expected response time: the member's last latency, or the time for which it has been
    /// unresponsive if that is longer.
    pub(super) fn delay(&self) -> Duration {
        let state = self.state();
        state.latency.max(state.silence())
    }

    /// How much longer a caller that needs the member's response waits for it: see
    /// [`SILENCE_LIMIT`].
    pub(super) fn time_to_answer(&self) -> Duration {
        let state = self.state();
        let limit = state.latency.saturating_mul(2).max(SILENCE_LIMIT);
        limit.saturating_sub(state.silence())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl State {
    fn silence(&self) -> Duration {
        self.silent_since
            .map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// Whether a retry would fail with the same error.
pub(super) fn is_lasting(error: &BackendError) -> bool {
    !matches!(
        error.kind(),
        BackendErrorKind::Transient | BackendErrorKind::Unknown
    )
}
