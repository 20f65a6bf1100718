//! A call that waits for the test's response.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{
    Attempt, BackendError, Busy, FencingRange, FencingToken, Grant, Holder, LockKey, Owner,
    Ownership,
};
use tokio::sync::oneshot;

use super::Interceptor;
use super::request::{Op, Renewal, Reply, Request, SentRequest};

/// A pending call. The test can respond to it, fail it, or keep it and let its caller wait.
///
/// If this is dropped, the call never gets a response, and its caller waits forever.
pub struct Call {
    pub(super) sent: SentRequest,
    pub(super) reply: oneshot::Sender<Reply>,
    pub(super) interceptor: Arc<Interceptor>,
}

impl Call {
    /// The method that was called.
    #[must_use]
    pub const fn op(&self) -> Op {
        self.sent.request.op()
    }

    /// The arguments.
    #[must_use]
    pub const fn request(&self) -> &Request {
        &self.sent.request
    }

    /// The key, or the first key of a batch.
    ///
    /// # Panics
    ///
    /// If the batch is empty.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        match &self.sent.request {
            Request::Renew(renewals) => &renewals[0].key,
            Request::Acquire { key, .. }
            | Request::Release { key, .. }
            | Request::Inspect { key }
            | Request::Subscribe { key, .. }
            | Request::Leave { key, .. } => key,
        }
    }

    /// The owner in the request, or the first one of a batch.
    ///
    /// # Panics
    ///
    /// If the call has no owner.
    #[must_use]
    pub fn owner(&self) -> &Owner {
        match &self.sent.request {
            Request::Renew(renewals) => &renewals[0].owner,
            Request::Acquire { owner, .. } | Request::Release { owner, .. } => owner,
            _ => panic!("a call of {:?} has no owner", self.op()),
        }
    }

    /// The requested ttl, or the first one of a batch.
    ///
    /// # Panics
    ///
    /// If the call has no ttl.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        match &self.sent.request {
            Request::Renew(renewals) => renewals[0].ttl,
            Request::Acquire { ttl, .. } => *ttl,
            _ => panic!("a call of {:?} has no ttl", self.op()),
        }
    }

    /// The renewals of a batch. Empty for every other call.
    #[must_use]
    pub fn renewals(&self) -> &[Renewal] {
        if let Request::Renew(renewals) = &self.sent.request {
            renewals
        } else {
            &[]
        }
    }

    /// Whether the caller has dropped its future.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.reply.is_closed()
    }

    /// Waits until the caller has dropped its future.
    pub async fn abandoned(&mut self) {
        self.reply.closed().await;
    }

    /// Forwards the call to the inner backend without responding to its caller, even if the caller
    /// has dropped its future. Returns when the backend has responded.
    ///
    /// To lose the reply, call [`fail`](Self::fail) or [`hang`](Self::hang) afterwards.
    pub async fn apply(&self) {
        self.interceptor.apply(&self.sent).await;
    }

    /// Forwards the call to the inner backend, and returns the result to the caller. This is the
    /// only way to confirm a subscription.
    pub async fn reply_honestly(self) {
        let reply = self.interceptor.apply(&self.sent).await;
        self.send(reply);
    }

    /// Responds to an attempt with a grant of the fencing tokens `first..=last`. The inner backend
    /// does not learn of it.
    pub fn reply_granted(self, tokens: RangeInclusive<u64>) {
        let (first, last) = (
            FencingToken::new(*tokens.start()),
            FencingToken::new(*tokens.end()),
        );
        self.reply_grant(Grant::new(Some(FencingRange::new(first, last))));
    }

    /// Responds to an attempt with a grant; `Grant::default()` is one without fencing tokens.
    pub fn reply_grant(self, grant: Grant) {
        self.send(Reply::Acquire(Ok(Attempt::Granted(grant))));
    }

    /// Responds to an attempt with "busy".
    pub fn reply_busy(self, busy: Busy) {
        self.send(Reply::Acquire(Ok(Attempt::Busy(busy))));
    }

    /// Responds to a batch of renewals, or a release. A batch may get fewer results than it has
    /// renewals.
    ///
    /// # Panics
    ///
    /// If this is another kind of call, or if a release does not get exactly one result.
    pub fn reply_ownership(self, answers: impl Into<Vec<Ownership>>) {
        let answers = answers.into();
        let reply = match (self.op(), answers.as_slice()) {
            (Op::Release, [answer]) => Reply::Release(Ok(*answer)),
            _ => Reply::Renew(answers.into_iter().map(Ok).collect()),
        };
        self.send(reply);
    }

    /// Responds to a batch with a result for each renewal. There may be fewer results than
    /// renewals.
    pub fn reply_renewals(self, answers: impl Into<Vec<Result<Ownership, BackendError>>>) {
        self.send(Reply::Renew(answers.into()));
    }

    /// Responds to an inspection.
    pub fn reply_holder(self, holder: Option<Holder>) {
        self.send(Reply::Inspect(Ok(holder)));
    }

    /// Responds with an error. In a batch, each renewal gets a copy of it.
    ///
    /// The call is not applied. To fail a call that was applied, call [`apply`](Self::apply) first.
    pub fn fail(self, error: BackendError) {
        let reply = Reply::error(&self.sent.request, error);
        self.send(reply);
    }

    /// Never responds to the call. To see whether the caller gives up, keep the call instead.
    pub fn hang(self) {
        drop(self);
    }

    fn send(self, reply: Reply) {
        let fits = matches!(
            (self.op(), &reply),
            (Op::Acquire, Reply::Acquire(_))
                | (Op::Renew, Reply::Renew(_))
                | (Op::Release, Reply::Release(_))
                | (Op::Inspect, Reply::Inspect(_))
                | (Op::Subscribe, Reply::Subscribe(_))
                | (Op::Leave, Reply::Leave(_))
        );
        assert!(fits, "a call of {:?} cannot return {reply:?}", self.op());
        // This fails if the caller has dropped its future.
        let _ = self.reply.send(reply);
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("request", &self.sent.request)
            .finish_non_exhaustive()
    }
}
