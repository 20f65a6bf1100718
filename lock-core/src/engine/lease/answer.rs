//! The meaning of the store's answer to a renewal. Automatic renewals, updates and `keep_for` all
//! read their answers through this type.

use std::time::Duration;

use super::Lease;
use crate::backend::{Ownership, Renew, RenewRequest};
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::telemetry;
use crate::types::error::{BackendError, BackendErrorKind, LossReason};
use crate::types::key::LockKey;

/// The outcome of one request to renew an entry.
pub(super) enum RenewalAnswer {
    /// The entry belongs to the lease, and the store has applied the request.
    Held,
    /// The entry is gone, or belongs to another owner.
    Lost(LossReason),
    /// The request failed, and the store has not applied it.
    Failed(BackendError),
    /// The request failed, but the store may have applied it.
    Unknown(BackendError),
    /// No answer came in time. The store may have applied the request.
    Missing,
}

impl RenewalAnswer {
    /// Classifies the backend's answer, and reports it to traces and metrics.
    pub(super) fn record(key: &LockKey, answer: Option<Result<Ownership, BackendError>>) -> Self {
        let (outcome, answer) = match answer {
            Some(Ok(Ownership::Held)) => ("held", Self::Held),
            Some(Ok(Ownership::Absent)) => ("absent", Self::Lost(LossReason::Absent)),
            Some(Ok(Ownership::Taken)) => ("taken", Self::Lost(LossReason::Taken)),
            // A value that is no lock has replaced the entry.
            Some(Err(error)) if error.kind() == BackendErrorKind::Conflict => {
                ("failed", Self::Lost(LossReason::Taken))
            }
            Some(Err(error)) if error.may_have_been_applied() => ("unknown", Self::Unknown(error)),
            Some(Err(error)) => ("failed", Self::Failed(error)),
            None => ("unknown", Self::Missing),
        };
        telemetry::renewed(key, outcome);
        answer
    }
}

impl Lease {
    /// A request to renew the entry. The caller waits at most `timeout` for the answer.
    pub(super) fn renew_request(
        &self,
        ttl: Duration,
        how: Renew,
        timeout: Duration,
    ) -> RenewRequest<'_> {
        RenewRequest::new(&self.key, &self.owner, ttl, how).with_patience(Some(timeout))
    }

    /// Sends one renewal of this lease alone, and waits at most `timeout` for the answer.
    pub(super) async fn send_renewal(
        &self,
        ttl: Duration,
        how: Renew,
        timeout: Duration,
    ) -> RenewalAnswer {
        let requests = [self.renew_request(ttl, how, timeout)];
        let sent = Moment::now();
        let answers = timer::timeout(timeout, self.store().backend.renew(&requests)).await;
        self.store().slowness.record(sent.elapsed());
        RenewalAnswer::record(&self.key, answers.into_iter().flatten().next())
    }
}
