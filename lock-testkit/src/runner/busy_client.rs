//! A client that uses other locks during each renewal and release. A backend that sends concurrent
//! requests as one batch must still report the outcome of each.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::join_all;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, Holder, LockBackend, LockKey, Owner,
    Ownership, RenewRequest, Wakeups,
};

use crate::cases::steps::{HOLD, owner};

/// Whether the test with this path gets busy clients.
pub(crate) fn is_used_by(test: &str) -> bool {
    test.contains("::in_a_busy_client::")
}

#[derive(Debug)]
pub(crate) struct BusyClient(pub(crate) Arc<dyn LockBackend>);

impl BusyClient {
    /// Starts `call` in the middle of twelve releases of other locks. A backend may send its first
    /// requests alone, and collect only the later ones.
    async fn among_others<T>(&self, key: &LockKey, call: impl Future<Output = T>) -> T {
        let me = owner();
        let (earlier, later) = tokio::join!(self.take(key, &me, 0..8), self.take(key, &me, 8..12));
        let ((), output, ()) = tokio::join!(
            biased;
            self.release_all(earlier, &me),
            call,
            self.release_all(later, &me)
        );
        output
    }

    /// Takes a lock for each number, and returns the keys of those that were granted.
    async fn take(&self, near: &LockKey, me: &Owner, numbers: Range<u8>) -> Vec<LockKey> {
        let attempts = numbers.map(|number| async move {
            let key = LockKey::with_prefix(near.prefix(), format!("{}-{number}", near.name()));
            let key = key.expect("a valid key");
            let attempt = self.0.try_acquire(AcquireRequest::new(&key, me, HOLD));
            matches!(attempt.await, Ok(Attempt::Granted(_))).then_some(key)
        });
        join_all(attempts).await.into_iter().flatten().collect()
    }

    async fn release_all(&self, keys: Vec<LockKey>, me: &Owner) {
        let releases = keys.into_iter().map(|key| async move {
            let found = self.0.release(&key, me).await;
            let is_loss = matches!(found, Ok(Ownership::Absent | Ownership::Taken));
            assert!(!is_loss, "{key} was held, and its release reports a loss");
        });
        join_all(releases).await;
    }
}

#[async_trait]
impl LockBackend for BusyClient {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.0.try_acquire(request).await
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.among_others(renewals[0].key, self.0.renew(renewals))
            .await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.among_others(key, self.0.release(key, owner)).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.0.inspect(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.0.wakeups()
    }
}
