//! The list of an election's candidates: each holds a shared lock under the helper key
//! `candidates`.
//!
//! A separate task holds that shared lock, and the election neither waits for its grant nor watches
//! for its loss. So a failure of that lock never ends or delays a term.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::runtime::Handle;

use super::Election;
use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::backend::UNLIMITED;
use crate::engine::client::ReadTimeout;
use crate::policy::RetryPolicy;
use crate::runtime::boxed::boxed;
use crate::runtime::mutex::lock;
use crate::runtime::shield::Shield;
use crate::runtime::task::AbortOnDrop;
use crate::runtime::timer;
use crate::types::error::LockError;
use crate::types::label::process_label;

impl Election {
    /// Puts this candidate into the list of [`candidates`](Self::candidates) for as long as it
    /// takes part. That costs one more lock, a shared one, which a standby renews too. Without a
    /// [label](Self::with_label), the candidate gets the [process label](process_label).
    ///
    /// The candidate enters the list in the background, and enters it again if the shared lock is
    /// lost. If the store rejects the entry, the candidate logs a warning and stays in the
    /// election.
    #[must_use]
    pub fn listed(mut self) -> Self {
        self.is_listed = true;
        if self.lock.options().label().is_none() {
            return self.with_label(process_label());
        }
        self
    }

    /// Returns the labels of the live candidates that are [`listed`](Self::listed), the leader
    /// included. They are sorted, and each occurs once. Takes at most one operation timeout.
    ///
    /// Any process with the same prefix can call this. The list also includes the candidates of the
    /// command `fencelock lead --listed`. It omits all other candidates, even if one of them leads.
    ///
    /// The result can be stale. A candidate that stops leaves immediately, but a dead one stays
    /// listed until its ttl expires. One that cannot reach the store is missing.
    ///
    /// ```
    /// # use lock_core::{LockError, Locks};
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: Locks) -> Result<(), LockError> {
    /// let election = locks.election("scheduler").with_label("10.0.0.7:8080").listed();
    /// let candidate = election.spawn();
    /// println!("the candidates are {:?}", election.candidates().await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`LockError::Unsupported`] if the store has no shared locks, or cannot list all holders. A
    /// quorum is such a store. Otherwise as for [`DistributedLock::status`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn candidates(&self) -> Result<Vec<String>, LockError> {
        let (list, key) = (self.list()?, self.lock.key());
        let (budget, runtime) = list.admit_read(ReadTimeout::Usual, Duration::ZERO).await?;
        let read = async move { list.store().inspect_all(list.key(), budget).await };
        let details = Shield::new(&runtime, read).await.into_result(key)?;
        if details.more_holders > 0 {
            return Err(LockError::Unsupported {
                key: key.clone(),
                what: format!("listing more than {} candidates", details.holders.len()),
            });
        }
        let labels = details.holders.into_iter().filter_map(|it| it.holder.label);
        Ok(BTreeSet::from_iter(labels).into_iter().collect())
    }

    fn list(&self) -> Result<DistributedLock, LockError> {
        self.lock.store().check_limit(self.lock.key(), UNLIMITED)?;
        let list = self.lock.helper("candidates", "the list of candidates")?;
        let retry = RetryPolicy::default().wait_forever();
        let list = list.shared().with_retry(retry);
        Ok(match self.lock.options().label() {
            Some(label) => list.with_label(label),
            None => list,
        })
    }
}

/// A candidate's entry in the list, if it is listed. Dropping it leaves the list in the background.
#[derive(Default)]
pub(crate) struct Listing {
    _task: Option<AbortOnDrop>,
    guard: Arc<Mutex<Option<LockGuard>>>,
}

impl Listing {
    pub(crate) fn start(election: &Election) -> Self {
        let guard = Arc::default();
        let runtime = Handle::try_current().ok().filter(|_| election.is_listed);
        let task =
            runtime.map(|it| it.spawn(boxed(stay_listed(election.clone(), Arc::clone(&guard)))));
        Self {
            _task: task.map(AbortOnDrop),
            guard,
        }
    }

    /// Leaves the list, and waits for the store's response.
    pub(super) async fn leave(self) {
        let guard = lock(&self.guard).take();
        drop(self);
        if let Some(guard) = guard {
            let _ = guard.release().await;
        }
    }
}

async fn stay_listed(election: Election, held: Arc<Mutex<Option<LockGuard>>>) {
    let list = match election.list() {
        Ok(list) => list,
        Err(error) => return election.log().not_listed(&error),
    };
    let (store, mut has_warned) = (election.lock.store(), false);
    while !store.is_closed() {
        match list.acquire().await.map(LockGuard::without_notice) {
            Ok(guard) => {
                let loss = guard.loss();
                (*lock(&held), has_warned) = (Some(guard), false);
                loss.lost().await;
                // The drop wakes other tasks, so it comes after the mutex is unlocked.
                let guard = lock(&held).take();
                drop(guard);
            }
            Err(LockError::Closed { .. } | LockError::NoRuntime { .. }) => return,
            // Keep retrying: a missing permission or migration can be fixed while the process runs.
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    election.log().not_listed(&error);
                }
                timer::timeout(election.lock.options().ttl(), pin!(store.closed())).await;
            }
        }
    }
}
