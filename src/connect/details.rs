//! Everything that a store or a quorum knows about one lock.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::force::{Age, HolderDetails, LockDetails};
use lock_core::{BackendError, Holder, LockKey};
use tokio::time::timeout;

use super::Store;

/// How long the store may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long the members of a quorum may take to report the age of a holder that is already known.
const AGE_TIMEOUT: Duration = Duration::from_secs(1);

impl Store {
    /// For operators: returns each holder of the lock `key`, and its waiters.
    ///
    /// The age of a holder counts from the store's grant to the process, even after renewals,
    /// hand-offs and `keep_for`. It is unknown on etcd, and on Redis with `without_server_clock` or
    /// native commands. For a shared lock on Redis, it is an upper bound. On MySQL, MongoDB,
    /// Kubernetes and object stores, the clocks of the holder and the operator must agree.
    ///
    /// Only the waiters in the store's queue are known, and without their labels. Redis and
    /// PostgreSQL report how long they have waited, and etcd, files and memory do not. The other
    /// stores report no waiters. All tasks of a process that wait for an exclusive lock count as
    /// one waiter.
    ///
    /// A quorum reports the holder that a majority agrees on, with an upper bound on its age. It
    /// reports neither waiters nor a fencing token.
    ///
    /// ```
    /// use fencelock::Connector;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let store = Connector::new("memory://").connect().await?;
    /// let guard = store.locks().lock("deploy").acquire().await?;
    /// for one in store.details(guard.key()).await?.holders {
    ///     println!("{}, age {:?}", one.holder, one.age);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the store fails or does not respond within 10 s, or if `key` holds a value that is
    /// not a lock.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect, because the call only reads.
    pub async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let read = async {
            match self.members().as_slice() {
                [member] => member.details(key).await,
                _ => self.details_of_quorum(key).await,
            }
        };
        let silent = |_| BackendError::transient(format!("no response within {TIMEOUT:?}"));
        timeout(TIMEOUT, read).await.map_err(silent)?
    }

    async fn details_of_quorum(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let Some(holder) = self.backend().inspect(key).await? else {
            return Ok(LockDetails::default());
        };
        let members = self.members();
        let asked = members
            .iter()
            .map(|it| timeout(AGE_TIMEOUT, it.details(key)));
        let answers = join_all(asked).await.into_iter().flatten().flatten();
        let age = age_of(&holder, answers.flat_map(|details| details.holders));
        let holders = vec![HolderDetails::new(holder, age, Some(1))];
        Ok(LockDetails::new(holders, None))
    }
}

/// The greatest age of the entries of `holder`, because an entry that was recreated appears too
/// young. It is an upper bound, because a quorum reserves no tokens: a member that reads the age
/// from its last token may report an earlier grant.
fn age_of(holder: &Holder, entries: impl Iterator<Item = HolderDetails>) -> Option<Age> {
    let own = entries.filter(|entry| holder.id.is_some() && entry.holder.id == holder.id);
    let ages = own.filter_map(|entry| Some(entry.age?.time));
    ages.max().map(Age::at_most)
}
