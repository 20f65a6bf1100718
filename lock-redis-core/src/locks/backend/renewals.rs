//! Renewing locks in batches, with a fallback for servers that reject a batch.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::kit::{await_renewals, boxed};
use lock_core::backend::{BackendError, BackendErrorKind, Ownership, Renew, RenewRequest};

use super::grouping::{Group, Grouping};
use super::{Backend, Tokens};
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::unexpected_reply;
use crate::locks::keys::{Names, check_prefix};
use crate::locks::script_reply::ScriptReply;
use crate::scripts::arguments::milliseconds;
use crate::scripts::{self, SHORTENS};
use crate::topology::{Request, Resend};

type Renewed = Result<Ownership, BackendError>;

/// A renewal, and the place for its final result.
#[derive(Clone, Copy)]
struct Renewal<'a> {
    request: &'a RenewRequest<'a>,
    result: &'a OnceLock<Renewed>,
}

impl Renewal<'_> {
    fn finish(self, result: Renewed) {
        self.result.get_or_init(|| result);
    }
}

/// Whether a request also extends the fencing counters of its locks.
#[derive(Clone, Copy, PartialEq)]
enum Counters {
    Extend,
    Leave,
}

impl Backend {
    /// See [`LockBackend::renew`](lock_core::LockBackend::renew).
    pub(super) async fn renew_all(&self, requests: &[RenewRequest<'_>]) -> Vec<Renewed> {
        let results = vec![OnceLock::new(); requests.len()];
        let renewals = requests.iter().zip(&results);
        let renewals = renewals.map(|(request, result)| Renewal { request, result });
        let batches = self.split_into_batches(renewals.clone());
        let sent = batches.iter().map(|batch| boxed(self.renew_batch(batch)));
        let has_result = || results.iter().any(|result| result.get().is_some());
        await_renewals(requests, join_all(sent), has_result).await;

        let held = renewals.filter(|one| matches!(one.result.get(), Some(Ok(Ownership::Held))));
        for Renewal { request, .. } in held {
            self.note_use(request.key, request.held_for());
        }
        let timeout = || self.request_failed(&Failure::new(FailureKind::Timeout, "no response"));
        let or_timeout =
            |result: OnceLock<_>| result.into_inner().unwrap_or_else(|| Err(timeout()));
        results.into_iter().map(or_timeout).collect()
    }

    /// Returns the renewals of each request.
    fn split_into_batches<'a>(
        &self,
        renewals: impl Iterator<Item = Renewal<'a>>,
    ) -> Vec<Vec<Renewal<'a>>> {
        let mut groups: HashMap<Group, Vec<_>> = HashMap::new();
        let mut batches = Vec::new();
        for renewal in renewals {
            match self.renewal_group(renewal.request.key) {
                Some(group) => groups.entry(group).or_default().push(renewal),
                None => batches.push(vec![renewal]),
            }
        }
        for group in groups.values() {
            batches.extend(group.chunks(scripts::MAX_RENEWALS).map(<[_]>::to_vec));
        }
        batches
    }

    /// Renews locks with one request, and retries alone those whose result is in doubt.
    async fn renew_batch(&self, batch: &[Renewal<'_>]) {
        if let Some(native) = &self.native {
            let requests = Vec::from_iter(batch.iter().map(|renewal| renewal.request));
            for (renewal, result) in batch.iter().zip(native.renew(&requests).await) {
                renewal.finish(result);
            }
            return;
        }
        let mut retries = Vec::new();
        match self.send_renewals(batch, self.counters_for(batch)).await {
            Ok(results) => {
                for (&renewal, result) in batch.iter().zip(results) {
                    // There may be several servers behind the address. So a lock counts as lost
                    // only after a request for it alone.
                    if batch.len() > 1 && is_loss(&result) {
                        retries.push(boxed(self.retry_alone(renewal, result, Grouping::Alone)));
                    } else {
                        renewal.finish(result);
                    }
                }
            }
            Err(failure) => {
                let error = self.request_failed(&failure);
                let grouping = grouping_after(&failure, &error, batch.len());
                for &renewal in batch {
                    let result = Err(error.clone());
                    match grouping {
                        Some(needed) => {
                            retries.push(boxed(self.retry_alone(renewal, result, needed)))
                        }
                        None => renewal.finish(result),
                    }
                }
            }
        }
        join_all(retries).await;
    }

    /// Sends a renewal whose `first` result is in doubt. If the lock is held after all, later
    /// requests use the `needed` grouping.
    async fn retry_alone(&self, renewal: Renewal<'_>, first: Renewed, needed: Grouping) {
        let second = match self.send_renewals(&[renewal], Counters::Leave).await {
            Ok(mut results) => results.pop().unwrap_or_else(|| Err(unexpected_reply())),
            Err(failure) => Err(self.request_failed(&failure)),
        };
        if matches!(second, Ok(Ownership::Held)) {
            self.grouping.narrow_to(needed);
        }
        match (&first, &second) {
            // A transient failure of the retry does not prove that the first request was not
            // applied.
            (Err(unknown), Err(outage))
                if unknown.may_have_been_applied()
                    && outage.kind() == BackendErrorKind::Transient =>
            {
                renewal.finish(first);
            }
            _ => renewal.finish(second),
        }
    }

    fn counters_for(&self, batch: &[Renewal<'_>]) -> Counters {
        let Tokens::Clock { counter_lifetime } = self.tokens else {
            return Counters::Leave;
        };
        let longest_ttl = batch.iter().map(|renewal| renewal.request.ttl).max();
        let elapsed = self.created.elapsed();
        // A key that cannot have a counter must not stop the renewals of the others.
        let has_counter = |renewal: &Renewal<'_>| {
            let key = renewal.request.key;
            self.check_key(key).is_ok() && check_prefix(key).is_ok()
        };
        if keeps_counters(elapsed, counter_lifetime, longest_ttl.unwrap_or_default())
            && batch.iter().all(has_counter)
        {
            Counters::Extend
        } else {
            Counters::Leave
        }
    }

    /// Sends one request for all of `batch`: see `lua/renew.lua`.
    async fn send_renewals(
        &self,
        batch: &[Renewal<'_>],
        counters: Counters,
    ) -> Result<Vec<Renewed>, Failure> {
        let requests = batch.iter().map(|renewal| renewal.request);
        let locks = requests.clone().map(|request| request.key);
        let extends_counters = counters == Counters::Extend;
        let fences = Names::new(
            locks.clone(),
            extends_counters.then_some("fence").into_iter(),
        );
        let keys = Vec::from_iter(locks.map(|key| key.as_str()).chain(fences.iter()));

        // Most renewals have the same ttl and mode, which are then sent only once.
        let mut terms = Vec::from_iter(requests.clone().map(|request| (request.ttl, request.how)));
        if terms.array_windows().all(|[one, next]| one == next) {
            terms.truncate(1);
        }
        let ttls = Vec::from_iter(terms.iter().map(|(ttl, _)| milliseconds(*ttl)));
        let counter_lifetime = extends_counters.then(|| self.counter_ttl(Duration::ZERO));
        let mut args = vec![counter_lifetime.as_deref().unwrap_or_default()];
        args.extend(requests.map(|request| request.owner.expose()));
        let mut resend = Resend::AfterIdle;
        for (ttl, (_, how)) in ttls.iter().zip(terms) {
            if how == Renew::Exactly {
                args.extend([ttl, SHORTENS]);
                resend = Resend::Never;
            } else {
                args.extend([ttl, ""]);
            }
        }

        let request = Request::script(&scripts::RENEW, &keys, &args, resend);
        let reply = boxed(self.deployment.run(&request)).await?;
        Ok(ScriptReply::parse_ownerships(&reply, batch.len()))
    }
}

fn is_loss(result: &Renewed) -> bool {
    match result {
        Ok(ownership) => *ownership != Ownership::Held,
        Err(error) => error.kind() == BackendErrorKind::Conflict,
    }
}

/// Returns the grouping that later requests need if separate renewals succeed where a batch of
/// `size` has failed. `None` if separate renewals would fail too.
fn grouping_after(failure: &Failure, error: &BackendError, size: usize) -> Option<Grouping> {
    if failure.is_split() {
        // The slot is migrating, and a counter is on the other node. That is temporary.
        Some(Grouping::Together)
    } else if size == 1 || !failure.is_server_error() || error.kind() == BackendErrorKind::Transient
    {
        None
    } else if failure.has_code("NOPERM") {
        // This is temporary too: the user has changed since, or the forbidden lock expires.
        Some(Grouping::Together)
    } else if failure.has_code("CROSSSLOT") {
        Some(Grouping::BySlot)
    } else {
        Some(Grouping::Alone)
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
