//! The traits of lock-core for a backend that wraps a `RecordBackend`.

/// Implements `LockBackend` and `ForceRelease` for a tuple struct around a `RecordBackend`.
#[macro_export]
macro_rules! forward_backend {
    ($Backend:ty) => {
        const _: () = {
            use std::sync::Arc;

            use $crate::lock_core::backend::force::*;
            use $crate::lock_core::*;

            #[$crate::kit::async_trait]
            impl LockBackend for $Backend {
                async fn try_acquire<'a>(
                    &self,
                    request: AcquireRequest<'a>,
                ) -> Result<Attempt, BackendError> {
                    self.0.try_acquire(request).await
                }

                async fn renew<'a>(
                    &self,
                    renewals: &'a [RenewRequest<'a>],
                ) -> Vec<Result<Ownership, BackendError>> {
                    self.0.renew(renewals).await
                }

                async fn release(
                    &self,
                    key: &LockKey,
                    owner: &Owner,
                ) -> Result<Ownership, BackendError> {
                    self.0.release(key, owner).await
                }

                async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
                    self.0.inspect(key).await
                }

                async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
                    self.0.inspect_all(key).await
                }

                fn capabilities(&self) -> Capabilities {
                    self.0.capabilities()
                }

                fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
                    self.0.wakeups()
                }

                fn add_holders(&self, holders: backend::Holders) {
                    self.0.add_holders(holders);
                }

                fn address(&self) -> Option<String> {
                    self.0.address()
                }
            }

            #[$crate::kit::async_trait]
            impl ForceRelease for $Backend {
                async fn force_release(
                    &self,
                    key: &LockKey,
                ) -> Result<Option<Forced>, BackendError> {
                    self.0.force_release(key).await
                }

                async fn force_release_if(
                    &self,
                    key: &LockKey,
                    condition: &ForceCondition,
                ) -> Result<ForceOutcome, BackendError> {
                    self.0.force_release_if(key, condition).await
                }

                async fn revoke(
                    &self,
                    key: &LockKey,
                    condition: &ForceCondition,
                ) -> Result<ForceOutcome, BackendError> {
                    self.0.revoke(key, condition).await
                }

                async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
                    self.0.details(key).await
                }

                async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
                    self.0.diagnose(key).await
                }

                async fn pause_left(
                    &self,
                    prefix: &str,
                    name: Option<&str>,
                ) -> Result<Option<std::time::Duration>, BackendError> {
                    self.0.pause_left(prefix, name).await
                }

                async fn list(
                    &self,
                    prefix: &str,
                    at_most: usize,
                ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
                    self.0.list(prefix, at_most).await
                }

                async fn list_jobs(
                    &self,
                    prefix: &str,
                    at_most: usize,
                ) -> Result<Vec<LockKey>, BackendError> {
                    self.0.list_jobs(prefix, at_most).await
                }
            }
        };
    };
}
