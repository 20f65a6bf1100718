//! Applies the effect of a call, and forwards it to the inner backend.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use lock_core::backend::Role;
use lock_core::backend::force::LockDetails;
use lock_core::backend::{Holders, ReclaimRequest};
use lock_core::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Capabilities, Holder, LockBackend,
    LockKey, Owner, Ownership, RenewRequest, Wakeups,
};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::effect::Effect;
use super::request::{Renewal, Reply, Request, SentRequest};
use super::wakeups::FaultyWakeups;
use super::{Faulty, Interceptor};

impl Interceptor {
    pub(super) async fn call(self: &Arc<Self>, sent: SentRequest) -> Reply {
        match self.log(&sent.request) {
            Effect::Honest => self.apply(&sent).await,
            Effect::Ask => self.ask(sent).await,
            Effect::FailBefore(error) => Reply::error(&sent.request, error),
            Effect::LoseReply(error) => {
                self.apply(&sent).await;
                Reply::error(&sent.request, error)
            }
            Effect::HangBefore => std::future::pending().await,
            Effect::HangAfter => {
                self.apply(&sent).await;
                std::future::pending().await
            }
            Effect::DelayBefore(delay) => {
                sleep(delay).await;
                self.apply(&sent).await
            }
            Effect::DelayBeforeDetached(delay) => {
                let interceptor = Arc::clone(self);
                let request = async move {
                    sleep(delay).await;
                    interceptor.apply(&sent).await
                };
                Handle::current()
                    .spawn(request)
                    .await
                    .expect("the request is not aborted")
            }
            Effect::DelayAfter(delay) => {
                let reply = self.apply(&sent).await;
                sleep(delay).await;
                reply
            }
            Effect::DelayBoth(delay) => {
                sleep(delay).await;
                let reply = self.apply(&sent).await;
                sleep(delay).await;
                reply
            }
            Effect::Resend => {
                self.apply(&sent).await;
                self.apply(&sent).await
            }
            Effect::Copy => {
                // The response to the copy is discarded.
                let (unheard, _) = oneshot::channel();
                self.keep(sent.clone(), unheard);
                self.apply(&sent).await
            }
            Effect::Panic => panic!("scripted panic in {:?}", sent.request.op()),
        }
    }

    /// Records the call, and chooses its effect.
    #[allow(
        clippy::disallowed_methods,
        reason = "the time is recorded, and nothing depends on it"
    )]
    fn log(&self, request: &Request) -> Effect {
        let mut state = self.state();
        if state.bypassed {
            return Effect::Honest;
        }
        let records = request.records(state.calls, Instant::now());
        let op = request.op();
        let of_its_key = records.iter().find_map(|record| {
            let plan = state.plans.get_mut(&(op, Some(record.key.clone())));
            plan.and_then(super::Plan::take)
        });
        let effect = of_its_key.or_else(|| state.plans.get_mut(&(op, None))?.take());
        state.records.extend(records);
        state.calls += 1;
        match (effect.unwrap_or(Effect::Honest), state.latency) {
            (Effect::Honest, Some(each_way)) => Effect::DelayBoth(each_way),
            (effect, _) => effect,
        }
    }

    async fn ask(&self, sent: SentRequest) -> Reply {
        let (reply, answer) = oneshot::channel();
        self.keep(sent, reply);
        match answer.await {
            Ok(reply) => reply,
            Err(_) => std::future::pending().await,
        }
    }

    /// Keeps a request for the test.
    fn keep(&self, sent: SentRequest, reply: oneshot::Sender<Reply>) {
        self.state().kept_calls.push_back((sent, reply));
        self.call_kept.notify_one();
    }

    /// Forwards a request to the inner backend. The response may still be lost.
    pub(super) async fn apply(self: &Arc<Self>, sent: &SentRequest) -> Reply {
        match &sent.request {
            Request::Acquire {
                key,
                owner,
                ttl,
                tokens,
                place,
                from,
            } => {
                let mut request = AcquireRequest::new(key, owner, *ttl)
                    .with_tokens(*tokens)
                    .with_place(place.as_ref())
                    .with_from(from.as_ref())
                    .with_at_most(sent.at_most);
                (request.waits, request.max_silence) = (sent.waits, sent.max_silence);
                request.park_for = sent.park_for;
                Reply::Acquire(self.inner.try_acquire(request).await)
            }
            Request::Renew(renewals) => {
                let requests: Vec<_> = renewals
                    .iter()
                    .map(|one| RenewRequest::new(&one.key, &one.owner, one.ttl, one.how))
                    .collect();
                Reply::Renew(self.inner.renew(&requests).await)
            }
            Request::Release { key, owner } => Reply::Release(self.inner.release(key, owner).await),
            Request::Inspect { key } => Reply::Inspect(self.inner.inspect(key).await),
            Request::Subscribe { key, place } => {
                let answer = match self.inner.wakeups() {
                    Some(wakeups) => wakeups.subscribe(key, place.as_ref()).await,
                    None => Err(no_wakeups()),
                };
                Reply::Subscribe(answer.map(|wakeup| self.subscribed(key, wakeup)))
            }
            Request::Leave { key, place } => Reply::Leave(match self.inner.wakeups() {
                Some(wakeups) => wakeups.leave(key, place).await,
                None => Err(no_wakeups()),
            }),
        }
    }
}

/// Only for callers that asked for wake-ups while the backend still had them.
fn no_wakeups() -> BackendError {
    BackendError::new(BackendErrorKind::Unsupported, "the backend has no wake-ups")
}

impl fmt::Debug for Interceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interceptor")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl<B: LockBackend> LockBackend for Faulty<B> {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        match self.interceptor.call(request.into()).await {
            Reply::Acquire(answer) => answer,
            other => unreachable!("{other:?}"),
        }
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let request = Request::Renew(renewals.iter().map(Renewal::from).collect());
        match self.interceptor.call(request.into()).await {
            Reply::Renew(answers) => answers,
            other => unreachable!("{other:?}"),
        }
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        let request = Request::Release {
            key: key.clone(),
            owner: owner.clone(),
        };
        match self.interceptor.call(request.into()).await {
            Reply::Release(answer) => answer,
            other => unreachable!("{other:?}"),
        }
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        match self
            .interceptor
            .call(Request::Inspect { key: key.clone() }.into())
            .await
        {
            Reply::Inspect(answer) => answer,
            other => unreachable!("{other:?}"),
        }
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.inner.inspect_all(key).await
    }

    fn capabilities(&self) -> Capabilities {
        let inner = self.inner.capabilities();
        inner.with_resends(inner.resends || self.interceptor.state().resends)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.inner.wakeups()?;
        Some(Arc::new(FaultyWakeups(Arc::clone(&self.interceptor))))
    }

    fn address(&self) -> Option<String> {
        self.inner.address()
    }

    async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        self.inner.role(key).await
    }

    async fn idle(&self) {
        self.inner.idle().await;
    }

    async fn reclaim<'a>(&self, request: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        self.inner.reclaim(request).await
    }

    fn add_holders(&self, holders: Holders) {
        self.inner.add_holders(holders);
    }
}
