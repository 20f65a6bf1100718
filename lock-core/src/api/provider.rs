//! [`LockProvider`]: the trait that creates locks, for a service that depends on traits alone.

use std::fmt::Debug;
use std::sync::Arc;

use crate::api::calls::closure_calls;
use crate::api::guard::LockGuard;
use crate::api::lock::Lock;
use crate::api::lock_spec::LockSpec;
use crate::api::locks::Locks;

/// Creates locks by name. A service that holds an `Arc<dyn LockProvider>` can be tested with a
/// mock.
///
/// [`Locks`] implements it with its prefix and options. Sets, elections, jobs and
/// [`shutdown`](Locks::shutdown) need the `Locks` itself, so keep a clone of it in `main`.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::sync::Arc;
/// use fencelock::{LockError, LockProvider, Locks};
///
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let provider: Arc<dyn LockProvider> = Arc::new(locks.clone());
/// provider.run(("order", 7), async |_guard| println!("charging the card")).await?;
/// # Ok(()) }
/// ```
///
/// A `dyn LockProvider` has [`lock`](#method.lock), [`run`](#method.run) and the other closure
/// calls. For a generic type or a mock, import [`LockProviderExt`]. They all call `create_lock`,
/// and take a name or a [`LockSpec`], which is a name with options.
///
/// A wrapper passes the [`LockSpec`] on, and can wrap the [`Lock`] that it gets. This one cancels a
/// report after ten minutes:
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::{sync::Arc, time::Duration};
/// use fencelock::{Lock, LockProvider, LockSpec, RenewalPolicy};
///
/// #[derive(Debug)]
/// struct LimitedReports(Arc<dyn LockProvider>);
///
/// impl LockProvider for LimitedReports {
///     fn create_lock(&self, mut spec: LockSpec) -> Arc<dyn Lock> {
///         if spec.name().starts_with("report:") {
///             let limit = Duration::from_mins(10);
///             spec = spec.with_renewal(RenewalPolicy::default().hold_at_most(limit));
///         }
///         self.0.create_lock(spec)
///     }
/// }
/// ```
///
/// A provider that builds the lock itself applies the options with [`LockSpec::apply_to`].
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait LockProvider: Debug + Send + Sync {
    /// Creates the lock that `spec` describes. Sends nothing. An invalid name or option is reported
    /// when the lock is used.
    fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock>;
}

// A generic method cannot be part of a trait object, so it is defined on the object's type.
impl dyn LockProvider + '_ {
    /// Creates the lock called `name` with the provider's options, like [`Locks::lock`].
    ///
    /// The lock has no setters such as `with_ttl`. To give it options, pass a [`LockSpec`] in place
    /// of the name: `provider.lock(LockSpec::new("report").with_ttl(ttl))`.
    #[must_use]
    pub fn lock(&self, name: impl Into<LockSpec>) -> Arc<dyn Lock> {
        LockProviderExt::lock(self, name)
    }

    closure_calls! {
        pub fn(&self, name: impl Into<LockSpec>) -> LockGuard { self.lock(name) }
        example(provider, "let provider: &dyn LockProvider = &locks;")
    }
}

/// Adds `lock` and the closure calls to every [`LockProvider`]. Import it for a generic type, a
/// mock or a provider of your own. A `dyn LockProvider` and a [`Locks`] need no import.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{LockError, LockProvider, LockProviderExt};
///
/// async fn charge(provider: &impl LockProvider, order: u64) -> Result<(), LockError> {
///     provider.run(("order", order), async |_guard| println!("charging the card")).await
/// }
/// # #[fixtures::example(memory)]
/// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> { charge(&locks, 7).await }
/// ```
///
/// Use `LockProvider` as the bound. With this trait as the bound, the compiler cannot prove that
/// the futures are `Send`.
#[expect(async_fn_in_trait, reason = "callers see the one implementation")]
pub trait LockProviderExt: LockProvider {
    /// Creates the lock called `name` with the provider's options, like [`Locks::lock`]. To give it
    /// options, pass a [`LockSpec`] in place of the name.
    #[must_use]
    fn lock(&self, name: impl Into<LockSpec>) -> Arc<dyn Lock> {
        self.create_lock(name.into())
    }

    closure_calls! {
        fn(&self, name: impl Into<LockSpec>) -> LockGuard { self.lock(name) }
        example(
            provider,
            "let provider: std::sync::Arc<dyn LockProvider> = std::sync::Arc::new(locks);"
        )
    }
}

impl<P: LockProvider + ?Sized> LockProviderExt for P {}

impl LockProvider for Locks {
    fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock> {
        Arc::new(spec.apply_to(self.lock(&spec.name)))
    }
}

// Not for every `Arc<P>`: `LockProviderExt::lock` would then hide `Locks::lock` on an `Arc<Locks>`.
impl LockProvider for Arc<dyn LockProvider + '_> {
    fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock> {
        (**self).create_lock(spec)
    }
}
