//! Renewing locks in batches, with a fallback for servers that reject a batch.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::kit::{await_renewals, boxed};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, Ownership, Renew, RenewRequest};

use super::Backend;
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::unexpected_reply;
use crate::locks::keys::{Names, check_prefix};
use crate::locks::script_reply::ScriptReply;
use crate::scripts;
use crate::scripts::arguments::milliseconds;
use crate::topology::repetition::SHORTENS;
use crate::topology::slot;

/// All locks share requests.
const TOGETHER: u8 = 0;
/// Locks in one slot of a cluster share requests.
pub(super) const BY_SLOT: u8 = 1;
/// Each lock has its own request, because a proxy routes scripts by their first key.
const ALONE: u8 = 2;

/// Renewals that are sent as one request, each with its index in the whole call.
type Batch<'a> = Vec<(usize, &'a RenewRequest<'a>)>;

/// The final result of a renewal, once it is known.
type Answer = OnceLock<Result<Ownership, BackendError>>;

impl Backend {
    /// See [`LockBackend::renew`](lock_core::LockBackend::renew).
    pub(super) async fn renew_all(
        &self,
        renewals: &[RenewRequest<'_>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let batches = self.batches(renewals);
        let answers = vec![Answer::new(); renewals.len()];
        let requests = batches
            .iter()
            .map(|it| boxed(self.renew_batch(it, &answers)));
        let has_answer = || answers.iter().any(|answer| answer.get().is_some());
        await_renewals(renewals, join_all(requests), has_answer).await;
        let answered = renewals.iter().zip(&answers);
        let held = answered.filter(|(_, answer)| matches!(answer.get(), Some(Ok(Ownership::Held))));
        self.note_use(held.map(|(renewal, _)| renewal.key));
        let silence =
            || Err(self.request_failed(&Failure::new(FailureKind::Timeout, "no response")));
        let answers = answers.into_iter().map(Answer::into_inner);
        answers.map(|it| it.unwrap_or_else(silence)).collect()
    }

    /// Groups renewals into batches of one request each.
    fn batches<'a>(&self, renewals: &'a [RenewRequest<'a>]) -> Vec<Batch<'a>> {
        let mut groups: BTreeMap<Result<u16, usize>, Batch<'a>> = BTreeMap::new();
        for (index, renewal) in renewals.iter().enumerate() {
            let group = self.shared_slot(renewal.key).ok_or(index);
            groups.entry(group).or_default().push((index, renewal));
        }
        let chunks = groups
            .values()
            .flat_map(|group| group.chunks(scripts::MAX_RENEWALS));
        chunks.map(<[_]>::to_vec).collect()
    }

    /// Keys with the same result can share a request. Returns the key's slot, 0 if slots do not
    /// matter, or `None` if each key needs its own request.
    pub(super) fn shared_slot(&self, key: &LockKey) -> Option<u16> {
        match self.grouping.load(Ordering::Relaxed) {
            _ if self.is_cluster() => Some(slot(key.as_str())),
            TOGETHER => Some(0),
            BY_SLOT => Some(slot(key.as_str())),
            _ => None,
        }
    }

    /// Renews locks with one request, and retries individually those whose result is uncertain.
    /// `all` holds the results of the whole call.
    async fn renew_batch(&self, batch: &[(usize, &RenewRequest<'_>)], all: &[Answer]) {
        let record =
            |index: usize, answer| all.get(index).map(|place| place.get_or_init(|| answer));
        if let Some(native) = &self.native {
            for (&(index, _), answer) in batch.iter().zip(native.renew(batch).await) {
                record(index, answer);
            }
            return;
        }
        let longest = batch.iter().map(|(_, renewal)| renewal.ttl).max();
        let with_counters = self.counter_lifetime.is_some_and(|lifetime| {
            let elapsed = self.created.elapsed();
            keeps_counters(elapsed, lifetime, longest.unwrap_or_default())
        });
        let (answers, refusal) = self.renew_together(batch, with_counters).await;
        // There may be several servers behind the address, or the slot may be migrating with the
        // counter on another node. So a lock counts as lost only after a request for it alone.
        let is_split = refusal.as_ref().is_some_and(Failure::is_split);
        let is_in_doubt = |answer: &Result<_, BackendError>| match answer {
            _ if is_split => true,
            _ if batch.len() == 1 => false,
            Ok(ownership) => *ownership != Ownership::Held,
            Err(error) => refusal.is_some() || error.kind() == BackendErrorKind::Conflict,
        };
        let grouping = match &refusal {
            // The slot migration is temporary.
            Some(failure) if failure.is_split() => TOGETHER,
            // This is temporary too: the user has changed since, or the lock on the forbidden key
            // expires.
            Some(failure) if failure.has_code("NOPERM") => TOGETHER,
            Some(failure) if failure.has_code("CROSSSLOT") => BY_SLOT,
            _ => ALONE,
        };
        let mut in_doubt = Vec::new();
        for (&(index, renewal), answer) in batch.iter().zip(answers) {
            if is_in_doubt(&answer) {
                in_doubt.push(((index, renewal), answer));
            } else {
                record(index, answer);
            }
        }
        let asked = in_doubt.into_iter().map(|(one, first)| async move {
            let (alone, _) = self.renew_together(&[one], false).await;
            let alone = alone.into_iter().next();
            let answer = alone.unwrap_or_else(|| Err(unexpected_reply()));
            if matches!(answer, Ok(Ownership::Held)) {
                // Record this immediately, because the caller may give up before the other renewals
                // have a result.
                self.grouping.fetch_max(grouping, Ordering::Relaxed);
            }
            // A transient failure of the retry does not prove that the first request was not
            // applied.
            let is_outage = matches!(&answer, Err(it) if it.kind() == BackendErrorKind::Transient);
            let is_unknown = first
                .as_ref()
                .is_err_and(BackendError::may_have_been_applied);
            record(
                one.0,
                if is_outage && is_unknown {
                    first
                } else {
                    answer
                },
            );
        });
        join_all(asked.map(boxed)).await;
    }

    /// Sends one request for all of `batch`, and extends their fencing counters if `with_counters`
    /// is set. Also returns the server's error if separate requests may succeed.
    async fn renew_together(
        &self,
        batch: &[(usize, &RenewRequest<'_>)],
        with_counters: bool,
    ) -> (Vec<Result<Ownership, BackendError>>, Option<Failure>) {
        let all_failed = |error: BackendError| batch.iter().map(|_| Err(error.clone())).collect();
        match self.try_renewing(batch, with_counters).await {
            Ok(Ok(answers)) => (answers, None),
            Ok(Err(failure)) => {
                let error = self.request_failed(&failure);
                let is_lasting = error.kind() != BackendErrorKind::Transient;
                let is_refusal = failure.is_server_error() && (is_lasting || failure.is_split());
                (all_failed(error), is_refusal.then_some(failure))
            }
            Err(error) => (all_failed(error), None),
        }
    }

    /// An outer error means that nothing was sent.
    async fn try_renewing(
        &self,
        batch: &[(usize, &RenewRequest<'_>)],
        with_counters: bool,
    ) -> Result<Result<Vec<Result<Ownership, BackendError>>, Failure>, BackendError> {
        let keys = batch.iter().map(|(_, renewal)| renewal.key.as_str());
        let locks = batch.iter().map(|(_, renewal)| renewal.key);
        // A key that cannot have a counter does not stop the renewals of the others.
        let has_counter = |key| self.check_key(key).and_then(|()| check_prefix(key)).is_ok();
        let with_counters = with_counters && locks.clone().all(has_counter);
        let fences = Names::new(locks, with_counters.then_some("fence").into_iter());
        let keys: Vec<_> = keys.chain(fences.iter()).collect();
        let lifetime = with_counters.then(|| self.counter_ttl(Duration::ZERO));
        // Most renewals have the same ttl and mode, which are then sent only once.
        let terms = batch.iter().map(|(_, renewal)| (renewal.ttl, renewal.how));
        let is_uniform = terms
            .clone()
            .zip(terms.clone().skip(1))
            .all(|(a, b)| a == b);
        let terms: Vec<_> = terms
            .take(if is_uniform { 1 } else { batch.len() })
            .map(|(ttl, how)| (milliseconds(ttl), how == Renew::Exactly))
            .collect();
        let mut args = vec![lifetime.as_deref().unwrap_or_default()];
        args.extend(batch.iter().map(|(_, renewal)| renewal.owner.expose()));
        for (ttl, shortens) in &terms {
            args.extend([ttl.as_str(), if *shortens { SHORTENS } else { "" }]);
        }
        let reply = self.try_run(&scripts::RENEW, &keys, &args).await?;
        Ok(reply.map(|reply| ScriptReply::parse_ownerships(&reply, batch.len())))
    }
}

/// Whether a renewal also extends the fencing counter, at `elapsed` after the backend was created.
/// This is true for a window of two ttls in each tenth of the counter's lifetime. A lock is renewed
/// at least once during that window.
fn keeps_counters(elapsed: Duration, lifetime: Duration, ttl: Duration) -> bool {
    let period = lifetime.mul_f64(0.1).as_nanos();
    let elapsed = elapsed.as_nanos().checked_rem(period).unwrap_or_default();
    elapsed < ttl.saturating_mul(2).as_nanos()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_kept_while_its_lock_is_renewed() {
        let lifetime = Duration::from_secs(900);
        for ttl in [1, 3, 30, 60, 3600].map(Duration::from_secs) {
            let longest = ttl.saturating_add(lifetime.mul_f64(0.2));
            let mut kept = Duration::ZERO;
            for now in (0..10_000).map(|n| ttl.mul_f64(0.9).saturating_mul(n)) {
                assert!(now.saturating_sub(kept) < longest, "{ttl:?}");
                if keeps_counters(now, lifetime, ttl) {
                    kept = now;
                }
            }
        }
    }
}
