//! [`LockSpec`]: the name and the options of a lock that a `LockProvider` creates.

use std::time::Duration;

use crate::api::lock::DistributedLock;
use crate::backend::UNLIMITED;
use crate::policy::{
    GuardPolicy, LocalHandoff, LockOptions, OptionOverrides, RenewalPolicy, RetryPolicy,
    option_setters,
};
use crate::types::name::{LockName, NameWriter};

/// Describes a lock for a [`LockProvider`](crate::LockProvider). It has the same setters as a
/// [`DistributedLock`]. The options that you do not set are those of the provider.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::time::Duration;
/// use fencelock::{LockError, LockProvider, LockSpec};
///
/// # #[fixtures::example(memory)]
/// # async fn main(locks: lock_core::Locks) -> Result<(), LockError> {
/// # let provider: &dyn LockProvider = &locks;
/// let spec = LockSpec::new("export").permits(3).with_wait(Duration::from_secs(5));
/// provider.run(spec, async |_guard| println!("exporting")).await?;
/// # Ok(()) }
/// ```
// It must not implement `LockName`: `Locks::lock(spec)` would compile, and ignore the options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockSpec {
    pub(super) name: WrittenName,
    options: OptionOverrides,
    permits: Option<u32>,
}

impl LockSpec {
    /// Describes the lock called `name`: text, or a tuple of parts such as `("order", 7)`
    /// ([`LockName`]).
    #[must_use]
    pub fn new(name: impl LockName) -> Self {
        Self {
            name: WrittenName::new(&name),
            options: OptionOverrides::default(),
            permits: None,
        }
    }

    /// Replaces the name, and keeps the options. A provider that renames locks needs it.
    #[must_use]
    pub fn with_name(mut self, name: impl LockName) -> Self {
        self.name = WrittenName::new(&name);
        self
    }

    /// Acquires the lock as a reader: see [`DistributedLock::shared`].
    #[must_use]
    pub fn shared(self) -> Self {
        self.permits(UNLIMITED)
    }

    /// Acquires one permit of a semaphore: see [`DistributedLock::permits`].
    #[must_use]
    pub fn permits(mut self, holders: u32) -> Self {
        self.permits = Some(holders);
        self
    }

    option_setters!();

    fn map_options(mut self, change: impl FnOnce(OptionOverrides) -> OptionOverrides) -> Self {
        self.options = change(self.options);
        self
    }

    /// Applies all options that were set here to `lock`, including `shared` and `permits`. The lock
    /// keeps its name and its other options. A provider that builds its own locks must call this.
    ///
    /// ```
    /// # extern crate lock_core as fencelock;
    /// use std::sync::Arc;
    /// use fencelock::{Lock, LockProvider, LockSpec, Locks};
    ///
    /// /// Labels each lock, unless the caller has chosen a label.
    /// #[derive(Debug)]
    /// struct Billing(Locks);
    ///
    /// impl LockProvider for Billing {
    ///     fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock> {
    ///         Arc::new(spec.apply_to(self.0.lock(spec.name()).with_label("billing")))
    ///     }
    /// }
    /// ```
    #[must_use]
    pub fn apply_to(&self, lock: DistributedLock) -> DistributedLock {
        let permits = self.permits.unwrap_or(lock.at_most);
        let lock = lock.map_options(|options| self.options.apply_to(options));
        lock.permits(permits)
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
        self.options.ttl()
    }

    /// The time limit that was set for the lock's wait, also through its retry policy; `None` if
    /// none was set. [`Duration::MAX`] means that the lock waits forever.
    #[must_use]
    pub fn wait(&self) -> Option<Duration> {
        self.options.wait()
    }
}

impl<N: LockName> From<N> for LockSpec {
    fn from(name: N) -> Self {
        Self::new(name)
    }
}

/// The text that a [`LockName`] has written; `None` if the `Display` of a part failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WrittenName(Option<String>);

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
