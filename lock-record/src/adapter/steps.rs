//! Batches concurrent requests: when several tasks of one client acquire, renew or release the same
//! key, the requests of each kind share one compare-and-swap.

use std::collections::HashMap;
use std::time::Duration;

use lock_core::backend::kit::{Combiner, boxed};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Busy, LockKey, Owner, Ownership, Renew, RenewRequest,
};

use super::RecordBackend;
use super::swap::Purpose;
use crate::format::Notes;
use crate::renewals::{AT_ONCE, no_answer, run_in_time};
use crate::rules::{LockState, Now, Step};
use crate::store::RecordStore;

/// An [`AcquireRequest`] that another task can send.
struct Try {
    owner: Owner,
    from: Option<Owner>,
    ttl: Duration,
    tokens: u16,
    at_most: u32,
    has_place: bool,
}

type Renewal = (Owner, Duration, Renew);

pub(super) struct ReadySteps {
    attempts: Combiner<(), Try, Attempt>,
    releases: Combiner<(), Owner, Ownership>,
    renewals: Combiner<(), Vec<Renewal>, Vec<Ownership>>,
}

impl ReadySteps {
    pub(super) fn new() -> Self {
        let attempts = Combiner::default();
        Self {
            releases: Combiner::beside(&attempts),
            renewals: Combiner::beside(&attempts),
            attempts,
        }
    }
}

impl<S: RecordStore> RecordBackend<S> {
    pub(super) async fn attempt(
        &self,
        request: AcquireRequest<'_>,
    ) -> Result<Attempt, BackendError> {
        let key = request.key;
        let step = Try {
            owner: request.owner.clone(),
            from: request.from.cloned(),
            ttl: request.ttl,
            tokens: request.tokens,
            at_most: request.at_most,
            has_place: request.place.is_some(),
        };
        let send = |tries: Vec<Try>| async move {
            let replaced: Option<Vec<_>> = tries.iter().map(|it| it.from.clone()).collect();
            let purpose = replaced
                .as_deref()
                .map_or(Purpose::Attempt, Purpose::Entries);
            let steps = |state: &mut LockState<_>, now| {
                let steps = tries.iter().map(|it| it.apply(key, state, now));
                steps.collect::<Result<Vec<_>, _>>().map(join)
            };
            self.run(key, purpose, steps).await
        };
        self.ready
            .attempts
            .run((key, ()), step, Duration::MAX, send)
            .await
    }

    pub(super) async fn remove(
        &self,
        key: &LockKey,
        owner: Owner,
    ) -> Result<Ownership, BackendError> {
        let send = |owners: Vec<Owner>| async move {
            let steps =
                |state: &mut LockState<_>, _| Ok(join(owners.iter().map(|it| state.release(it))));
            self.run(key, Purpose::Releases(&owners), steps).await
        };
        self.ready
            .releases
            .run((key, ()), owner, Duration::MAX, send)
            .await
    }

    pub(super) async fn renew_by_key(
        &self,
        renewals: &[RenewRequest<'_>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let patience = renewals.iter().filter_map(|it| it.patience).min();
        let mut answers = vec![Err(no_answer()); renewals.len()];
        let mut by_key = HashMap::<_, (Vec<_>, Vec<_>)>::new();
        for (it, answer) in renewals.iter().zip(&mut answers) {
            let renewal = (it.owner.clone(), it.ttl, it.how);
            by_key
                .entry(it.key)
                .or_default()
                .extend([(renewal, answer)]);
        }
        let mut requests = Vec::new();
        for key in renewals.iter().map(|it| it.key) {
            let Some((renewals, answers)) = by_key.remove(key) else {
                continue;
            };
            requests.push(async move {
                // Boxed, because thousands of these futures can be pending.
                match boxed(self.renew_key(key, renewals, patience)).await {
                    Ok(all) => answers
                        .into_iter()
                        .zip(all)
                        .for_each(|(to, it)| *to = Ok(it)),
                    Err(error) => answers.into_iter().for_each(|to| *to = Err(error.clone())),
                }
            });
        }
        let is_merged = self.store.capabilities().merged_renewals;
        let at_once = if is_merged { usize::MAX } else { AT_ONCE };
        run_in_time(renewals, requests, at_once).await;
        answers
    }

    async fn renew_key(
        &self,
        key: &LockKey,
        renewals: Vec<Renewal>,
        patience: Option<Duration>,
    ) -> Result<Vec<Ownership>, BackendError> {
        let send = |batches: Vec<Vec<Renewal>>| async move {
            let owners: Vec<_> = batches.iter().flatten().map(|it| it.0.clone()).collect();
            let steps = |state: &mut LockState<_>, _| {
                let mut renew = |(owner, ttl, how): &Renewal| {
                    state.renew(&RenewRequest::new(key, owner, *ttl, *how))
                };
                Ok(join(
                    batches.iter().map(|it| join(it.iter().map(&mut renew))),
                ))
            };
            self.run(key, Purpose::Entries(&owners), steps).await
        };
        let patience = patience.map_or(Duration::MAX, |it| it.mul_f64(0.25));
        self.ready
            .renewals
            .run((key, ()), renewals, patience, send)
            .await
    }
}

impl Try {
    fn apply(
        &self,
        key: &LockKey,
        state: &mut LockState<Notes>,
        now: Now,
    ) -> Result<Step<Attempt>, BackendError> {
        let request = AcquireRequest::new(key, &self.owner, self.ttl)
            .with_from(self.from.as_ref())
            .with_tokens(self.tokens)
            .with_at_most(self.at_most);
        let is_repeated = state.entries.iter().any(|it| it.owner == self.owner);
        if state.is_reserved && !self.has_place && self.from.is_none() && !is_repeated {
            let busy = Busy::new(state.holder().unwrap_or_default());
            return Ok(Step::unchanged(Attempt::Busy(busy)));
        }
        let mut step = state.attempt(&request, now, || None)?;
        // The response describes the entry that lasts longest. But a semaphore has a free permit
        // when the first entry expires, and an expiry sends no wake-up.
        if let (Attempt::Busy(busy), 2..) = (&mut step.answer, self.at_most) {
            busy.recheck = state.entries.iter().map(|entry| entry.remaining.most).min();
        }
        Ok(step)
    }
}

/// Combines several steps into one.
fn join<T>(steps: impl IntoIterator<Item = Step<T>>) -> Step<Vec<T>> {
    let mut all = Step::unchanged(Vec::new());
    for step in steps {
        all.is_changed |= step.is_changed;
        all.answer.push(step.answer);
    }
    all
}
