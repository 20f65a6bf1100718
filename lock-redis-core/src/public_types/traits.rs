//! The traits of a client crate's backend, which forward to the shared `Backend`.

/// The part of `public_types` that implements `LockBackend` and `ForceRelease`.
#[doc(hidden)]
#[macro_export]
macro_rules! public_traits {
    ($Backend:ident) => {
        #[$crate::async_trait]
        impl ::lock_core::backend::LockBackend for $Backend {
            async fn try_acquire<'a>(
                &self,
                request: ::lock_core::backend::AcquireRequest<'a>,
            ) -> Result<::lock_core::backend::Attempt, ::lock_core::backend::BackendError> {
                self.0.try_acquire(request).await
            }

            async fn renew<'a>(
                &self,
                renewals: &'a [::lock_core::backend::RenewRequest<'a>],
            ) -> Vec<Result<::lock_core::backend::Ownership, ::lock_core::backend::BackendError>> {
                self.0.renew(renewals).await
            }

            async fn release(
                &self,
                key: &::lock_core::backend::LockKey,
                owner: &::lock_core::backend::Owner,
            ) -> Result<::lock_core::backend::Ownership, ::lock_core::backend::BackendError> {
                self.0.release(key, owner).await
            }

            async fn inspect(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<Option<::lock_core::Holder>, ::lock_core::backend::BackendError> {
                self.0.inspect(key).await
            }

            async fn inspect_all(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<
                ::lock_core::backend::force::LockDetails,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.details(key)).await
            }

            fn capabilities(&self) -> ::lock_core::backend::Capabilities {
                self.0.capabilities()
            }

            fn wakeups(&self) -> Option<::std::sync::Arc<dyn ::lock_core::backend::Wakeups>> {
                self.0.wakeups()
            }

            fn address(&self) -> Option<String> {
                self.0.address()
            }

            async fn role(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<::lock_core::backend::Role, ::lock_core::backend::BackendError> {
                self.0.role(key).await
            }
        }

        #[$crate::async_trait]
        impl ::lock_core::backend::force::ForceRelease for $Backend {
            async fn force_release(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<
                Option<::lock_core::backend::force::Forced>,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.force_release(key)).await
            }

            async fn force_release_if(
                &self,
                key: &::lock_core::backend::LockKey,
                condition: &::lock_core::backend::force::ForceCondition,
            ) -> Result<
                ::lock_core::backend::force::ForceOutcome,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.force_release_if(key, condition)).await
            }

            async fn details(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<
                ::lock_core::backend::force::LockDetails,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.details(key)).await
            }

            async fn diagnose(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Vec<::lock_core::backend::force::Finding> {
                $crate::boxed(self.0.diagnose(key)).await
            }

            async fn list(
                &self,
                prefix: &str,
                at_most: usize,
            ) -> Result<
                Vec<(::lock_core::backend::LockKey, ::lock_core::Holder)>,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.list(prefix, at_most)).await
            }

            async fn list_jobs(
                &self,
                prefix: &str,
                at_most: usize,
            ) -> Result<Vec<::lock_core::backend::LockKey>, ::lock_core::backend::BackendError> {
                $crate::boxed(self.0.list_jobs(prefix, at_most)).await
            }
        }
    };
}
