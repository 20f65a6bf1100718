//! The request path: the only code in the engine that calls the backend, or applies a timeout to a
//! request.
//!
//! [`StoreClient::send`] takes each request through the steps below. A subscription to wake-ups
//! does not use `send`: it takes the same steps, except that a shutdown does not wait for it.
//!
//! 1. The request counts as in flight, so that a shutdown waits for it.
//! 2. The backend's future runs until it completes, or until the timeout of its [`Budget`].
//! 3. After a timeout, the future is polled once more and then dropped. This lets a backend that is
//!    still waiting for a connection report that nothing was sent.
//! 4. The latency is recorded, with or without a response. If the request has a permit from the
//!    semaphore that limits concurrent requests (`window.rs`), the permit is given back.
//!
//! The future of a request is always dropped before the request is retried, except in
//! [`StoreClient::renew_on`]. Backends rely on that drop to detect an unresponsive connection, and
//! some backends can send only one request at a time. Retrying is left to the caller, because only
//! the caller knows whether a retry is still useful.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use tokio::runtime::Handle;

use super::{Outcome, RequestPermit, StoreClient};
use crate::backend::force::LockDetails;
use crate::backend::{
    AcquireRequest, Attempt, Ownership, Place, ReclaimRequest, Renew, RenewRequest, Wakeup,
};
use crate::policy::Timeouts;
use crate::runtime::boxed::boxed;
use crate::runtime::call_context::Caller;
use crate::runtime::clock::Moment;
use crate::runtime::duration::divide;
use crate::runtime::task::AbortOnDrop;
use crate::runtime::timer;
use crate::types::error::{BackendError, BackendErrorKind};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// The timeout of one request. If the request needed a permit from the semaphore that limits
/// concurrent requests (`Window`), this value also holds that permit.
pub(crate) struct Budget {
    since: Moment,
    timeout: Duration,
    caller: Caller,
    permit: Option<RequestPermit>,
}

impl Budget {
    /// Creates a `Budget` whose `timeout` starts now.
    pub(crate) fn of(timeout: Duration) -> Self {
        Self::since(Moment::now(), timeout)
    }

    /// Creates a `Budget` whose `timeout` starts at `since`. A caller that has just read the clock
    /// uses this to avoid reading it again.
    pub(crate) const fn since(since: Moment, timeout: Duration) -> Self {
        Self {
            since,
            timeout,
            caller: Caller::UNKNOWN,
            permit: None,
        }
    }

    /// Attaches the lock's renewal timeout to the request. If the request needs a new connection,
    /// the backend uses this timeout to decide when a connection attempt has hung and a second one
    /// should start.
    pub(crate) const fn for_lock(mut self, timeouts: Timeouts) -> Self {
        self.caller.renewal_timeout = Some(timeouts.renewal);
        self
    }

    /// Lets the request fail early if its connection is unresponsive. The request then fails as
    /// soon as the backend has replaced that connection, and does not wait for its timeout. All
    /// renewals use this setting.
    pub(crate) const fn failing_fast(mut self) -> Self {
        self.caller.fails_fast = true;
        self
    }

    /// Attaches a permit from the semaphore that limits concurrent requests. The permit is given
    /// back when the request ends.
    pub(crate) fn with_permit(self, permit: Option<RequestPermit>) -> Self {
        Self { permit, ..self }
    }
}

/// The timeout of a read, and its permit from the semaphore that limits concurrent requests. Only
/// [`StoreClient::admit_read`] creates this type, so no read can bypass that limit by accident.
pub(crate) struct ReadBudget(Budget);

impl StoreClient {
    /// Sends one attempt.
    pub(crate) fn acquire<'a>(
        &'a self,
        request: AcquireRequest<'a>,
        budget: Budget,
    ) -> impl Future<Output = Outcome<Attempt>> {
        let request = request.with_patience(Some(budget.timeout));
        let call = self.backend.try_acquire(request);
        self.send("acquire", call, budget).inspect(|outcome| {
            // All threads read `has_accepted`, so avoid contention by writing it only when its
            // value changes.
            if matches!(outcome, Outcome::Answered(_)) && !self.has_accepted() {
                self.has_accepted.store(true, Ordering::Relaxed);
            }
            if let Some(error) = outcome.error() {
                self.pauses.record(error);
            }
        })
    }

    /// Sends the renewals in one call, and returns an outcome for each, in their order.
    pub(crate) async fn renew(
        &self,
        mut requests: Vec<RenewRequest<'_>>,
        mut budget: Budget,
    ) -> Vec<Outcome<Ownership>> {
        let timeout = budget.timeout;
        budget.caller.renewal_timeout.get_or_insert(timeout);
        for request in &mut requests {
            request.patience = Some(timeout);
        }
        let call = self.backend.renew(&requests).map(Ok);
        let mut responses = match self.send("renew", call, budget.failing_fast()).await {
            Outcome::Answered(responses) => responses.into_iter(),
            _ => Vec::new().into_iter(),
        };
        let missing = BackendError::no_answer("renew", timeout);
        let outcomes = requests.iter().map(|_| match responses.next() {
            // Something has overwritten the entry with a value that is not a lock. Treat this as if
            // another owner had taken the lock.
            Some(Err(error)) if error.kind() == BackendErrorKind::Conflict => {
                Outcome::Answered(Ownership::Taken)
            }
            Some(response) => Outcome::of(response, self.capabilities.resends),
            None => Outcome::Unknown(missing.clone()),
        });
        outcomes.collect()
    }

    /// Like [`renew`](Self::renew), but also sends the renewals from another tokio runtime,
    /// `runtime`. Use it when the caller's own runtime has no connection to the store yet, because
    /// `runtime` may already have one.
    ///
    /// `runtime` may be blocked, or its connection may be dead. So the caller's runtime sends the
    /// renewals too, and the first runtime to finish provides the result. This is the only case in
    /// which the engine has a request in flight twice.
    ///
    /// A duplicate is harmless if it can only delay an entry's expiry. A `Renew::Exactly` request
    /// can also make the entry expire sooner, so a batch that contains one is sent only from the
    /// caller's runtime.
    pub(crate) async fn renew_on(
        self: &Arc<Self>,
        runtime: &Handle,
        requests: Vec<RenewRequest<'_>>,
        budget: Budget,
    ) -> Vec<Outcome<Ownership>> {
        if requests.iter().any(|request| request.how == Renew::Exactly) {
            return self.renew(requests, budget).await;
        }
        let store = Arc::clone(self);
        let since = budget.since;
        let timeout = budget.timeout;
        let owned = requests
            .iter()
            .map(|request| (request.key.clone(), request.owner.clone(), request.ttl));
        let owned: Vec<_> = owned.collect();
        let there = AbortOnDrop(runtime.spawn(boxed(async move {
            let requests = owned.iter();
            let requests = requests
                .map(|(key, owner, ttl)| RenewRequest::new(key, owner, *ttl, Renew::AtLeast));
            store.renew(requests.collect(), budget).await
        })));
        let pause = divide(timeout, 16);
        let here = pin!(async {
            loop {
                timer::sleep(pause).await;
                let left = timeout.saturating_sub(since.elapsed());
                let outcomes = self.renew(requests.clone(), Budget::of(left)).await;
                let is_answered = outcomes
                    .iter()
                    .all(|outcome| matches!(outcome, Outcome::Answered(_)));
                if is_answered || since.elapsed().saturating_add(pause) >= timeout {
                    return outcomes;
                }
            }
        });
        let outcomes = match select(there, here).await {
            Either::Left((Ok(outcomes), _)) | Either::Right((outcomes, _)) => outcomes,
            // `runtime` has shut down, which cancelled the task that was sending the renewals from
            // it. The caller's own runtime sends the same renewals, so wait for that result
            // instead.
            Either::Left((Err(_), here)) => here.await,
        };
        // Each renewal may have been sent twice, from two different runtimes. Even if one copy was
        // definitely not applied, the store may have applied the other. So report the outcome of
        // such a renewal as unknown.
        let outcomes = outcomes.into_iter().map(|outcome| match outcome {
            Outcome::NotApplied(error) => {
                Outcome::Unknown(error.with_kind(BackendErrorKind::Unknown))
            }
            outcome => outcome,
        });
        outcomes.collect()
    }

    /// Sends a single renewal in a call of its own.
    pub(crate) async fn renew_one(
        &self,
        request: RenewRequest<'_>,
        budget: Budget,
    ) -> Outcome<Ownership> {
        self.renew(vec![request], budget).await.remove(0)
    }

    /// Sends a single request to release the lock `key` that `owner` holds.
    pub(crate) fn release<'a>(
        &'a self,
        key: &'a LockKey,
        owner: &'a Owner,
        budget: Budget,
    ) -> impl Future<Output = Outcome<Ownership>> {
        self.send("release", self.backend.release(key, owner), budget)
    }

    /// Asks for an entry that the store has lost.
    pub(crate) async fn reclaim(
        &self,
        request: ReclaimRequest<'_>,
        budget: Budget,
    ) -> Outcome<Ownership> {
        self.send("reclaim", self.backend.reclaim(request), budget)
            .await
    }

    /// Applies the limit on concurrent requests to a read. Waits at most `time_to_spare` for a free
    /// slot, and then lets the read proceed even if the limit is still reached. Pass the returned
    /// `ReadBudget` to the method that sends the read. The wait does not count towards the read's
    /// `timeout`.
    pub(crate) async fn admit_read(
        &self,
        timeouts: Timeouts,
        timeout: Duration,
        time_to_spare: Duration,
    ) -> ReadBudget {
        let mut permit = None;
        if !time_to_spare.is_zero() {
            let wait = timer::timeout(time_to_spare, boxed(self.request_permit(timeouts)));
            permit = wait.await.flatten();
        }
        ReadBudget(Budget::of(timeout).for_lock(timeouts).with_permit(permit))
    }

    /// Reads the holder of `key`.
    pub(crate) async fn inspect(
        &self,
        key: &LockKey,
        budget: ReadBudget,
    ) -> Outcome<Option<Holder>> {
        self.send("inspect", self.backend.inspect(key), budget.0)
            .await
    }

    /// Reads all holders of `key`.
    pub(crate) async fn inspect_all(
        &self,
        key: &LockKey,
        budget: ReadBudget,
    ) -> Outcome<LockDetails> {
        self.send("inspect", self.backend.inspect_all(key), budget.0)
            .await
    }

    /// Subscribes to the wake-ups for `key`, and for the waiter's `place` in the store's queue.
    /// Returns `None` if the store has no wake-ups, or if a shutdown begins first.
    ///
    /// A shutdown does not wait for this request, for two reasons. A subscription changes nothing
    /// in the store. And the request may run in the waiter's own future, so it never finishes if
    /// the application has stopped polling that future.
    pub(crate) async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
        budget: Budget,
    ) -> Option<Outcome<Box<dyn Wakeup>>> {
        let call = self.wakeups.as_ref()?.subscribe(key, place);
        let outcome = pin!(self.within("subscribe", call, budget));
        self.unless_closed(outcome).await
    }

    /// Removes `place` from the store's queue. A failure is ignored, because the store eventually
    /// skips a place whose waiter sends no more attempts.
    pub(crate) async fn leave(&self, key: &LockKey, place: &Place, budget: Budget) {
        if let Some(wakeups) = &self.wakeups {
            self.send("leave", wakeups.leave(key, place), budget).await;
        }
    }

    /// Runs one backend call, and counts it as in flight. `name` appears in the error after a
    /// timeout.
    ///
    /// This function uses combinators instead of `async fn` to keep its future small: each nested
    /// `async fn` would store another copy of its arguments. The size matters because every attempt
    /// and release moves this future to the heap.
    fn send<T>(
        &self,
        name: &'static str,
        call: impl Future<Output = Result<T, BackendError>> + Unpin,
        budget: Budget,
    ) -> impl Future<Output = Outcome<T>> {
        let in_flight = self.call();
        self.within(name, call, budget).inspect(|_| drop(in_flight))
    }

    /// Runs `call` with the timeout of the `Budget`. Then records the latency, which determines the
    /// timeouts of later requests, and how many requests may be sent concurrently to a slow store.
    fn within<T>(
        &self,
        name: &'static str,
        call: impl Future<Output = Result<T, BackendError>> + Unpin,
        Budget {
            since,
            timeout,
            caller,
            permit,
        }: Budget,
    ) -> impl Future<Output = Outcome<T>> {
        let call = caller.run(call);
        timer::request_timeout(Some(since), timeout, call).map(move |result| {
            let latency = since.elapsed();
            self.slowness.record(latency);
            if let Some(permit) = permit {
                let is_answered = matches!(result, Some(Ok(_)));
                self.window
                    .leave(permit, is_answered.then_some(latency), timeout);
            }
            let result = result.unwrap_or_else(|| Err(BackendError::no_answer(name, timeout)));
            Outcome::of(result, self.capabilities.resends)
        })
    }
}
