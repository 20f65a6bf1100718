//! All stores of a quorum: how many are a majority, and which are slow.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::health::{MIN_PATIENCE, is_lasting};
use super::independence::Independence;
use super::member::Member;
use crate::backend::LockBackend;
use crate::types::error::{BackendError, BackendErrorKind};

/// A member counts as slow if it takes this many times as long to respond as the fastest majority.
const PATIENCE_FACTOR: u32 = 4;

/// The longest wait for a member whose response cannot change the result.
const MAX_PATIENCE: Duration = Duration::from_secs(1);

/// All members of a quorum, in the order that all clients use. Clones share the members.
#[derive(Clone)]
pub(super) struct Group(Arc<[Arc<Member>]>);

impl Group {
    /// The number of `backends` must be odd.
    pub(super) fn new(backends: Vec<Arc<dyn LockBackend>>) -> Self {
        let independence = Independence::of_members(backends.len());
        let members = backends.into_iter().zip(independence).zip(1..);
        let members = members.map(|((backend, independence), number)| {
            Arc::new(Member::new(number, backend, independence))
        });
        Self(members.collect())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Member>> + Clone {
        self.0.iter()
    }

    pub(super) fn get(&self, index: usize) -> Option<&Arc<Member>> {
        self.0.get(index)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn majority(&self) -> usize {
        self.len().div_ceil(2)
    }

    /// Whether the remaining members are too few for a majority if `failures` members have failed.
    pub(super) fn are_too_many(&self, failures: usize) -> bool {
        self.len().saturating_sub(failures) < self.majority()
    }

    /// The time after which a member without a response counts as slow. It follows the latency of
    /// the fastest majority.
    pub(super) fn patience(&self) -> Duration {
        let working = self.iter().filter(|member| !member.health.is_failing());
        let mut delays: Vec<_> = working.map(|member| member.health.delay()).collect();
        delays.sort_unstable();
        let of_majority = delays.get(self.majority().saturating_sub(1));
        let usual = of_majority.copied().unwrap_or_default();
        usual
            .saturating_mul(PATIENCE_FACTOR)
            .clamp(MIN_PATIENCE, MAX_PATIENCE)
    }

    /// Whether the member at `index` is not slow, and its last request has succeeded.
    pub(super) fn is_healthy(&self, index: usize) -> bool {
        self.get(index).is_some_and(|member| {
            let delay = member.health.delay();
            !member.health.is_failing() && (delay < MIN_PATIENCE || delay < self.patience())
        })
    }

    /// The error of a request for which too many members returned an error or no response.
    /// `may_be_applied` says that other members may have applied the request.
    pub(super) fn failure(&self, errors: &[BackendError], may_be_applied: bool) -> BackendError {
        let lasting = errors.iter().filter(|error| is_lasting(error));
        if self.are_too_many(lasting.clone().count())
            && let Some(first) = lasting.clone().next()
        {
            return first.clone();
        }
        if !may_be_applied && let Some(pause) = self.deciding_pause(errors) {
            let context = format!("too few of {} stores grant new locks", self.len());
            return pause.clone().with_prefix(context);
        }
        let kind = if may_be_applied || errors.iter().any(BackendError::may_have_been_applied) {
            BackendErrorKind::Unknown
        } else {
            BackendErrorKind::Transient
        };
        let message = format!("too few of {} stores responded", self.len());
        with_causes(kind, message, errors)
    }

    /// The recovery pause after which a majority can grant a lock. `None` if the other `errors`
    /// prevent a majority by themselves.
    fn deciding_pause<'a>(&self, errors: &'a [BackendError]) -> Option<&'a BackendError> {
        let pauses = errors.iter();
        let pauses = pauses.filter_map(|error| Some((error.pause_left()?, error)));
        let mut pauses: Vec<_> = pauses.collect();
        pauses.sort_unstable_by_key(|(left, _)| *left);
        let available = self.len().saturating_sub(errors.len());
        let missing = self.majority().saturating_sub(available);
        let (_, error) = pauses.get(missing.checked_sub(1)?)?;
        Some(*error)
    }
}

/// An error of the quorum whose message includes the errors of its members.
pub(super) fn with_causes(
    kind: BackendErrorKind,
    mut message: String,
    causes: &[BackendError],
) -> BackendError {
    for cause in causes {
        message = format!("{message}; {cause}");
    }
    let error = BackendError::new(kind, message);
    // The error must not inherit a member's pause, because the caller would sleep until its end.
    let mut failures = causes.iter().filter(|cause| cause.pause_left().is_none());
    match failures.clone().next() {
        Some(first) => error
            .with_cause(failures.find_map(BackendError::known_cause))
            .with_source(first.clone())
            .with_source_in_message(),
        None => error,
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let backends = self.iter().map(|member| &member.backend);
        f.debug_list().entries(backends).finish()
    }
}
