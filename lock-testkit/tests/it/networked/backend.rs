//! The client of the tiny store as a [`LockBackend`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, FencingRange, FencingToken, Grant, Holder,
    LockBackend, LockKey, Owner, Ownership, Place, RenewRequest, Wakeup, Wakeups,
};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::client::{Client, ClientFlaw};

#[async_trait]
impl LockBackend for Client {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let text = format!("acquire {} {}", request.key, request.owner.expose());
        let (key, owner) = (request.key.clone(), request.owner.clone());
        let (place, from) = (request.place.cloned(), request.from.cloned());
        let (ttl, tokens, at_most) = (request.ttl, request.tokens, request.at_most);
        let answer = self.call(text, from.is_none(), move |backend| {
            let (key, owner) = (key.clone(), owner.clone());
            let (place, from) = (place.clone(), from.clone());
            async move {
                let request = AcquireRequest::new(&key, &owner, ttl).with_tokens(tokens);
                let request = request.with_place(place.as_ref()).with_from(from.as_ref());
                backend.try_acquire(request.with_at_most(at_most)).await
            }
        });
        let is_restored = self.store.is_restored.load(Ordering::SeqCst);
        Ok(match answer.await? {
            Attempt::Granted(_) if is_restored && self.flaw == ClientFlaw::TrustsRestoredTokens => {
                let second = FencingToken::new(2);
                Attempt::Granted(Grant::new(Some(FencingRange::new(second, second))))
            }
            answer => answer,
        })
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        if self.flaw == ClientFlaw::RenewsOneByOne && renewals.len() > 1 {
            let mut answers = Vec::new();
            for renewal in renewals.chunks(1) {
                answers.extend(self.renew(renewal).await);
            }
            return answers;
        }
        let named = renewals
            .iter()
            .map(|it| format!("renew {} {}", it.key, it.owner.expose()));
        let text = named.collect::<Vec<_>>().join(" ");
        let owned = renewals
            .iter()
            .map(|it| (it.key.clone(), it.owner.clone(), it.ttl, it.how));
        let owned: Vec<_> = owned.collect();
        let was_idle = self.last_request.lock().unwrap().elapsed() > Duration::from_secs(5);
        let is_repeated = was_idle && self.flaw == ClientFlaw::RepeatsRenewalsAfterAPause;
        let answers = self.call(text, is_repeated, move |backend| {
            let owned = owned.clone();
            async move {
                let batch: Vec<_> = owned
                    .iter()
                    .map(|(key, owner, ttl, how)| RenewRequest::new(key, owner, *ttl, *how))
                    .collect();
                Ok(backend.renew(&batch).await)
            }
        });
        answers
            .await
            .unwrap_or_else(|error| vec![Err(error); renewals.len()])
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        let text = format!("release {key} {}", owner.expose());
        let (key, owner) = (key.clone(), owner.clone());
        let is_repeated = self.flaw == ClientFlaw::RepeatsReleases;
        self.call(text, is_repeated, move |backend| {
            let (key, owner) = (key.clone(), owner.clone());
            async move { backend.release(&key, &owner).await }
        })
        .await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let key = key.clone();
        self.call(format!("inspect {key}"), false, move |backend| {
            let key = key.clone();
            async move { backend.inspect(&key).await }
        })
        .await
    }

    fn capabilities(&self) -> Capabilities {
        let of_store = self.store.backend.capabilities();
        of_store.with_any_runtime(false).with_merged_renewals(true)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        Some(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Wakeups for Client {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let (wire, woken) = (self.open_listening().await?, Arc::default());
        let mut task = JoinSet::new();
        task.spawn(self.clone().listen(wire, Arc::clone(&woken)));
        Ok(Box::new(Subscription {
            woken,
            _task: task,
            _queued: self.store.backend.subscribe(key, place).await?,
        }))
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        let (key, place) = (key.clone(), place.clone());
        self.call(format!("leave {key}"), false, move |backend| {
            let (key, place) = (key.clone(), place.clone());
            async move { backend.leave(&key, &place).await }
        })
        .await
    }
}

#[derive(Debug)]
struct Subscription {
    woken: Arc<Notify>,
    _task: JoinSet<()>,
    /// Keeps the waiter's place in the queue. Its wake-ups do not cross the network, and are
    /// unused.
    _queued: Box<dyn Wakeup>,
}

#[async_trait]
impl Wakeup for Subscription {
    async fn notified(&mut self) {
        self.woken.notified().await;
    }
}
