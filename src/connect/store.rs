//! The result of connecting.

use std::fmt;
use std::sync::Arc;

use lock_core::{BackendError, ForceRelease, LockBackend, Locks, Quorum};

use super::kind::Member;
use super::{Connector, invalid};

/// The store of a URL, or a quorum of several. Created by [`Connector`]. Clones
/// share their connections.
///
/// ```
/// # use fencelock::Connector;
/// # #[cfg(not(feature = "postgres"))] fn main() {}
/// # #[cfg(feature = "postgres")]
/// # #[fixtures::example(postgres)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = Connector::new("postgres://app@localhost/shop").connect().await?;
/// store.set_up().await?;
/// let guard = store.locks().lock("report").acquire().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Store {
    members: Vec<Member>,
    backend: Arc<dyn LockBackend>,
    locks: Locks,
    /// Opens new clients for [`check`](Self::check). `None` if the store has no URL.
    pub(super) connector: Option<Connector>,
}

impl Store {
    pub(super) fn new(connector: &Connector, members: Vec<Member>) -> Result<Self, BackendError> {
        let as_backend = |member: &Member| Arc::clone(&member.backend) as Arc<dyn LockBackend>;
        let backend = match members.as_slice() {
            [member] => as_backend(member),
            members => {
                let quorum = Quorum::new(members.iter().map(as_backend));
                Arc::new(quorum.map_err(|error| invalid(error.to_string()))?)
            }
        };
        Ok(Self {
            members,
            locks: Locks::from_arc(Arc::clone(&backend)),
            backend,
            connector: Some(connector.clone()),
        })
    }

    /// Creates a store from any backend, such as one of your own. It supports
    /// [`check`](Self::check), [`details`](Self::details), and the lists and forced releases of
    /// [`members`](Self::members).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let store = fencelock::Store::from_backend(fencelock::MemoryBackend::new());
    /// assert!(store.check("").await?.iter().all(|it| !it.is_failure()));
    /// let guard = store.locks().lock("job").acquire().await?;
    /// assert_eq!(store.members()[0].list("job", 10).await?.len(), 1);
    /// assert_eq!(store.details(guard.key()).await?.holders.len(), 1);
    /// # Ok(()) }
    /// ```
    pub fn from_backend(backend: impl ForceRelease) -> Self {
        let backend: Arc<dyn ForceRelease> = Arc::new(backend);
        Self {
            locks: Locks::from_arc(Arc::clone(&backend) as _),
            backend: Arc::clone(&backend) as _,
            members: vec![Member {
                backend,
                set_up: None,
            }],
            connector: None,
        }
    }

    /// The locks in this store. Each call returns a clone of the same [`Locks`].
    #[must_use]
    pub fn locks(&self) -> Locks {
        self.locks.clone()
    }

    /// The backend, which has the [capabilities](LockBackend::capabilities) of the store.
    #[must_use]
    pub fn backend(&self) -> Arc<dyn LockBackend> {
        Arc::clone(&self.backend)
    }

    /// For operators: the backend of each URL, in the order of the URLs. A backend can list locks
    /// and force-release them.
    ///
    /// To force-release a lock on a quorum, delete its entries on a majority of the stores at the
    /// same time. If only one entry is missing, the holder recreates it.
    #[must_use]
    pub fn members(&self) -> Vec<Arc<dyn ForceRelease>> {
        let members = self.members.iter();
        members.map(|member| Arc::clone(&member.backend)).collect()
    }

    /// Creates what the store needs and does not have yet, such as the table on PostgreSQL and its
    /// migration. Locks stay held meanwhile. In production, the application's own migrations can do
    /// this instead, so that its database user needs no permission to create tables.
    ///
    /// # Errors
    ///
    /// Fails if a server rejects the request or does not respond. The other stores of a quorum are
    /// still set up.
    ///
    /// # Cancel safety
    ///
    /// Each store may or may not have been set up. You may call it again.
    ///
    /// ```
    /// # use fencelock::Connector;
    /// # #[cfg(not(feature = "postgres"))] fn main() {}
    /// # #[cfg(feature = "postgres")]
    /// # #[fixtures::example(postgres)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let store = Connector::new("postgres://app@localhost/shop").connect().await?;
    /// store.set_up().await?; // creates the table if it is missing
    /// let locks = store.locks();
    /// # fixtures::examples::take_a_lock(locks).await }
    /// ```
    pub async fn set_up(&self) -> Result<(), BackendError> {
        let mut result = Ok(());
        for member in &self.members {
            if let Some(set_up) = &member.set_up {
                result = result.and(set_up().await);
            }
        }
        result
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.backend).finish()
    }
}
