//! All stores of a quorum: how many are a majority, and which are slow.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::health::is_lasting;
use super::member::Member;
use crate::backend::LockBackend;
use crate::types::error::{BackendError, BackendErrorKind};

/// A member is slow if it takes so many times as long as a majority does.
const PATIENCE_FACTOR: u32 = 4;

/// A member that answers within this time is never slow.
pub(super) const MIN_PATIENCE: Duration = Duration::from_millis(100);

/// The longest wait for a member that the answer does not depend on.
const MAX_PATIENCE: Duration = Duration::from_secs(1);

/// The stores of a quorum, in the order that all clients use. Clones share them.
#[derive(Clone)]
pub(super) struct Members(Arc<[Arc<Member>]>);

impl Members {
    /// `backends` must have an odd number.
    pub(super) fn new(backends: Vec<Arc<dyn LockBackend>>) -> Self {
        let numbered = backends.into_iter().zip(1..);
        let members = numbered.map(|(backend, number)| Arc::new(Member::new(number, backend)));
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

    /// Whether so many failures leave no majority.
    pub(super) fn are_too_many(&self, failures: usize) -> bool {
        self.len().saturating_sub(failures) < self.majority()
    }

    /// How long a member may take now without being slow.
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

    /// Whether a member works, and is not slow.
    pub(super) fn is_healthy(&self, index: usize) -> bool {
        self.get(index).is_some_and(|member| {
            let delay = member.health.delay();
            !member.health.is_failing() && (delay < MIN_PATIENCE || delay < self.patience())
        })
    }

    /// The error of a request that too many members have refused or not answered. With
    /// `may_be_applied`, some of them have done a part of it.
    pub(super) fn failure(&self, errors: &[BackendError], may_be_applied: bool) -> BackendError {
        let lasting = errors.iter().filter(|error| is_lasting(error));
        if self.are_too_many(lasting.clone().count())
            && let Some(first) = lasting.clone().next()
        {
            return first.clone();
        }
        let kind = if may_be_applied || errors.iter().any(BackendError::may_have_been_applied) {
            BackendErrorKind::Unknown
        } else {
            BackendErrorKind::Transient
        };
        let message = format!("too few of {} stores have answered", self.len());
        with_causes(kind, message, errors)
    }
}

/// An error of the quorum that also names those of its members.
pub(super) fn with_causes(
    kind: BackendErrorKind,
    mut message: String,
    causes: &[BackendError],
) -> BackendError {
    for cause in causes {
        message = format!("{message}; {cause}");
    }
    let error = BackendError::new(kind, message);
    match causes.first() {
        Some(first) => error.with_source(first.clone()),
        None => error,
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let backends = self.iter().map(|member| &member.backend);
        f.debug_list().entries(backends).finish()
    }
}
