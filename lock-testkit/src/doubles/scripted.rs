//! An in-memory backend whose responses the test controls.

use std::collections::BTreeMap;
use std::time::Duration;

use lock_core::{Capabilities, LockBackend, Owner};

use crate::doubles::faulty::{Effect, Faulty, Op};
use crate::doubles::honest::{Entry, HonestStore};

/// An in-memory backend in which the test can respond to, fail, delay or ignore each call:
/// [`Faulty`] around an [`HonestStore`].
///
/// - [`Scripted::honest`] responds like a correct store, except where an [`Effect`] says otherwise.
/// - [`Scripted::new`] passes every call to the test as a [`Call`](crate::Call) and waits for the
///   test's response.
///
/// [`on`](Faulty::on) changes this for one method.
///
/// ```
/// use std::time::Duration;
/// use lock_core::{AcquireRequest, Attempt, BackendError, LockBackend, LockKey, Owner};
/// use lock_testkit::{Effect, Op, Scripted};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let backend = Scripted::honest();
/// let (key, owner) = (LockKey::new("order:7")?, Owner::fresh(None)?);
/// let request = AcquireRequest::new(&key, &owner, Duration::from_secs(30));
///
/// backend.on(Op::Acquire).next(Effect::LoseReply(BackendError::unknown("cut")));
/// assert!(backend.try_acquire(request).await.is_err());
/// assert_eq!(backend.entries()["order:7"].owner, owner, "it was applied");
///
/// backend.on(Op::Acquire).always(Effect::Ask);
/// let (answer, ()) = tokio::join!(backend.try_acquire(request), async {
///     let call = backend.next_call().await;
///     assert_eq!(call.owner(), &owner);
///     call.reply_granted(7..=9);
/// });
/// assert!(matches!(answer?, Attempt::Granted(_)));
/// # Ok(())
/// # }
/// ```
pub type Scripted = Faulty<HonestStore>;

impl Scripted {
    /// Creates a backend in which every call waits for the test's response: see
    /// [`next_call`](Self::next_call).
    #[must_use]
    #[allow(
        clippy::new_without_default,
        reason = "neither constructor is an obvious default"
    )]
    pub fn new() -> Self {
        let backend = Self::honest();
        for op in Op::ALL {
            backend.on(op).always(Effect::Ask);
        }
        backend
    }

    /// Creates a backend that responds to every call immediately, like a correct store.
    ///
    /// It supports everything except surviving a restart. It serves waiters in FIFO order only if
    /// that is [declared](Self::with_capabilities).
    #[must_use]
    pub fn honest() -> Self {
        Self::around(HonestStore::new())
    }

    /// Declares other capabilities, and behaves accordingly. Without fencing, grants have no
    /// tokens. Without hand-over, a request for one is an error. Without wake-ups, there are no
    /// subscriptions.
    #[must_use]
    pub fn with_capabilities(self, capabilities: Capabilities) -> Self {
        self.inner().set_capabilities(capabilities);
        self
    }

    /// Switches wake-ups on (the default) or off.
    #[must_use]
    pub fn with_wakeups(self, wakeups: bool) -> Self {
        let capabilities = self.capabilities().with_wakeups(wakeups);
        self.with_capabilities(capabilities)
    }

    /// The entries in the store, by full key.
    #[must_use]
    pub fn entries(&self) -> BTreeMap<String, Entry> {
        self.inner().with_model(|model| model.entries())
    }

    /// Deletes the entry of `key` without waking waiters. Returns whether there was one.
    pub fn evict(&self, key: &str) -> bool {
        self.inner().with_model(|model| model.evict(key))
    }

    /// Expires the entry of `key` as if its ttl had passed. Returns whether there was one.
    pub fn expire(&self, key: &str) -> bool {
        self.evict(key)
    }

    /// Makes a new owner hold `key` for `ttl`, even if another owner holds it. Returns the new
    /// owner.
    pub fn steal(&self, key: &str, ttl: Duration) -> Owner {
        self.inner().with_model(|model| model.steal(key, ttl))
    }
}
