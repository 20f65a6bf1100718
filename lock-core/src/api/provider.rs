//! [`LockProvider`]: the trait that creates locks, for a service that depends on traits alone.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use crate::api::lock::Lock;
use crate::api::locks::Locks;
use crate::types::name::{LockName, NameWriter};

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
/// provider.lock(("order", 7)).run(async |_guard| println!("charging the card")).await?;
/// # Ok(()) }
/// ```
///
/// Only a `dyn LockProvider` has the method [`lock`](#method.lock). On a generic type or a mock,
/// write `(&provider as &dyn LockProvider).lock(..)`.
///
/// A wrapper passes the [`LockSpec`] on, and can wrap the [`Lock`] that it gets. This one gives the
/// locks of reports a longer ttl:
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::{sync::Arc, time::Duration};
/// use fencelock::{Lock, LockProvider, LockSpec};
///
/// #[derive(Debug)]
/// struct LongReports(Arc<dyn LockProvider>);
///
/// impl LockProvider for LongReports {
///     fn create_lock(&self, mut spec: LockSpec) -> Arc<dyn Lock> {
///         if spec.name().starts_with("report:") && spec.ttl().is_none() {
///             spec = spec.with_ttl(Duration::from_secs(300));
///         }
///         self.0.create_lock(spec)
///     }
/// }
/// ```
///
/// A `LockSpec` has no other options than the ttl and the wait. For `shared` or `permits`, write a
/// provider that builds the lock itself. It must also apply the options of the `LockSpec`:
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::sync::Arc;
/// use fencelock::{Lock, LockProvider, LockSpec, Locks};
///
/// #[derive(Debug)]
/// struct ThreeAtATime(Locks);
///
/// impl LockProvider for ThreeAtATime {
///     fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock> {
///         let mut lock = self.0.lock(spec.name()).permits(3);
///         if let Some(ttl) = spec.ttl() {
///             lock = lock.with_ttl(ttl);
///         }
///         if let Some(wait) = spec.wait() {
///             lock = lock.with_wait(wait);
///         }
///         Arc::new(lock)
///     }
/// }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait LockProvider: Debug + Send + Sync {
    /// Creates the lock that `spec` describes. Sends nothing. An invalid name or option is reported
    /// when the lock is used.
    fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock>;
}

// A generic method cannot be part of a trait object, so it is defined on the object's type.
impl dyn LockProvider + '_ {
    /// Creates the lock called `name` with the provider's options, like [`Locks::lock`]. This is
    /// short for `create_lock(LockSpec::new(name))`. The lock cannot be configured afterwards, so
    /// use a [`LockSpec`] to give it its own ttl or wait.
    #[must_use]
    pub fn lock(&self, name: impl LockName) -> Arc<dyn Lock> {
        self.create_lock(LockSpec::new(name))
    }
}

impl LockProvider for Locks {
    fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock> {
        let mut lock = self.lock(spec.name);
        if let Some(ttl) = spec.ttl {
            lock = lock.with_ttl(ttl);
        }
        if let Some(wait) = spec.wait {
            lock = lock.with_wait(wait);
        }
        Arc::new(lock)
    }
}

/// Describes a lock for a [`LockProvider`]: its name, and optionally its own ttl and wait. All
/// other options are those of the provider.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::time::Duration;
/// use fencelock::{LockError, LockProvider, LockSpec};
///
/// # #[fixtures::example(memory)]
/// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
/// # let provider: &dyn LockProvider = &locks;
/// let spec = LockSpec::new(("order", 7)).with_wait(Duration::from_secs(5));
/// provider.create_lock(spec).run(async |_guard| println!("charging the card")).await?;
/// # Ok(()) }
/// ```
// It must not implement `LockName`: `provider.lock(spec)` would compile, and ignore the options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockSpec {
    name: WrittenName,
    ttl: Option<Duration>,
    wait: Option<Duration>,
}

impl LockSpec {
    /// Describes the lock called `name`: text, or a tuple of parts such as `("order", 7)`
    /// ([`LockName`]).
    #[must_use]
    pub fn new(name: impl LockName) -> Self {
        Self {
            name: WrittenName::new(&name),
            ttl: None,
            wait: None,
        }
    }

    /// How long a grant lasts without renewal: see [`Locks::with_ttl`].
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// The maximum time that `acquire` waits: see [`Locks::with_wait`].
    #[must_use]
    pub fn with_wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// The name as text, without a prefix. The parts of a tuple are already escaped and joined, so
    /// `("slot", "10:00")` gives `slot:10%3A00`, and this text names the same lock as the tuple.
    ///
    /// If the `Display` of a part has failed, the name is empty, and therefore invalid.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.0.as_deref().unwrap_or_default()
    }

    /// The lock's own ttl; `None` if that of the provider applies.
    #[must_use]
    pub fn ttl(&self) -> Option<Duration> {
        self.ttl
    }

    /// The lock's own wait; `None` if that of the provider applies.
    #[must_use]
    pub fn wait(&self) -> Option<Duration> {
        self.wait
    }
}

/// The text that a [`LockName`] has written; `None` if the `Display` of a part failed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct WrittenName(Option<String>);

impl WrittenName {
    fn new(name: &impl LockName) -> Self {
        let mut text = String::new();
        let mut writer = NameWriter::new(&mut text);
        name.write_to(&mut writer);
        let is_whole = !writer.failed();
        Self(is_whole.then_some(text))
    }
}

impl LockName for WrittenName {
    fn write_to(&self, name: &mut NameWriter<'_>) {
        match &self.0 {
            Some(text) => name.text(text),
            None => name.fail(),
        }
    }
}
