//! The traits of a client crate's backend, which forward to the shared `Backend`.

/// The part of `public_types` that implements `LockBackend` and `ForceRelease`.
#[doc(hidden)]
#[macro_export]
macro_rules! public_traits {
    ($Backend:ident) => {
        const _: () = {
            use ::lock_core::Holder;
            use ::lock_core::backend::force::{
                Finding, ForceCondition, ForceOutcome, ForceRelease, Forced, LockDetails,
            };
            use ::lock_core::backend::{
                AcquireRequest, Attempt, BackendError, Capabilities, Holders, LockBackend, LockKey,
                Owner, Ownership, ReclaimRequest, RenewRequest, Role, Wakeups,
            };
            use $crate::BoxFuture;

            // An `async fn` would box the future a second time, so the two frequent calls have the
            // signatures that `async_trait` generates.
            #[$crate::async_trait]
            impl LockBackend for $Backend {
                fn try_acquire<'a, 's: 'f, 'f>(
                    &'s self,
                    request: AcquireRequest<'a>,
                ) -> BoxFuture<'f, Result<Attempt, BackendError>>
                where
                    'a: 'f,
                {
                    self.0.try_acquire(request)
                }

                fn release<'s: 'f, 'k: 'f, 'o: 'f, 'f>(
                    &'s self,
                    key: &'k LockKey,
                    owner: &'o Owner,
                ) -> BoxFuture<'f, Result<Ownership, BackendError>> {
                    self.0.release(key, owner)
                }

                async fn renew<'a>(
                    &self,
                    renewals: &'a [RenewRequest<'a>],
                ) -> Vec<Result<Ownership, BackendError>> {
                    self.0.renew(renewals).await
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

                fn wakeups(&self) -> Option<::std::sync::Arc<dyn Wakeups>> {
                    self.0.wakeups()
                }

                fn address(&self) -> Option<String> {
                    self.0.address()
                }

                async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
                    self.0.role(key).await
                }

                async fn reclaim<'a>(
                    &self,
                    request: ReclaimRequest<'a>,
                ) -> Result<Ownership, BackendError> {
                    self.0.reclaim(request).await
                }

                fn add_holders(&self, holders: Holders) {
                    self.0.add_holders(holders);
                }
            }

            #[$crate::async_trait]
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
