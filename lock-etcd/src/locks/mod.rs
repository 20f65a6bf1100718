//! The lock operations. Each change is one transaction, which checks what was read before.

mod attempts;
mod force;
mod holders;
mod kept;
mod leases;
mod list;
mod move_limiter;
mod queue;
mod releases;
mod renewals;
mod snapshot;
mod waiters;

use lock_core::backend::BackendError;

use crate::client::messages::{Compare, KeyValue, RequestOp, Txn, TxnResponse};
use crate::client::{Client, Effect, Keys};
use crate::entry::Entries;
use crate::layout::{Directory, Folder, Reach};
pub(crate) use holders::longest;
use leases::Leases;
use move_limiter::MoveLimiter;
pub(crate) use queue::Ticket;
use waiters::Waiters;

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) client: Client,
    pub(crate) folder: Folder,
    leases: Leases,
    /// Waiters have separate leases. A late copy can attach a key to a waiter's lease, so no holder
    /// may keep that lease alive.
    pub(crate) waiters: Waiters,
    moves: MoveLimiter,
}

impl Store {
    pub(crate) fn new(client: Client, folder: Folder) -> Self {
        Self {
            leases: Leases::new(client.clone()),
            waiters: Waiters::new(client.clone()),
            moves: MoveLimiter::new(),
            client,
            folder,
        }
    }

    /// Reads the entries of a lock, and the current Raft term.
    pub(crate) async fn read(&self, directory: &Directory) -> Result<(Entries, u64), BackendError> {
        if !directory.has_queue() {
            // Old versions of etcd reject all transactions while the database is full.
            let found = self
                .client
                .call(all(directory).range(), Effect::None)
                .await?;
            let term = found.term();
            return Ok((Entries::decode(directory, found.kvs), term));
        }
        let response = self.apply(reads(directory)).await?;
        let term = response.term();
        Ok((Entries::decode(directory, response.into_keys()), term))
    }

    /// For operations that change no holder.
    async fn apply(&self, success: Vec<RequestOp>) -> Result<TxnResponse, BackendError> {
        let transaction = Txn {
            success,
            ..Txn::default()
        };
        self.client.call(transaction, Effect::None).await
    }

    /// Applies `changes` if all `conditions` hold. Otherwise reads the directory.
    async fn change(
        &self,
        directory: &Directory,
        conditions: impl Into<Vec<Compare>>,
        changes: impl Into<Vec<RequestOp>>,
        effect: Effect,
    ) -> Result<Outcome, BackendError> {
        let transaction = Txn {
            compare: conditions.into(),
            success: changes.into(),
            failure: reads(directory),
        };
        let response = self.client.call(transaction, effect).await?;
        Ok(if response.succeeded {
            Outcome::Applied(response)
        } else {
            Outcome::Refused(Entries::decode(directory, response.into_keys()))
        })
    }
}

enum Outcome {
    Applied(TxnResponse),
    Refused(Entries),
}

fn all(directory: &Directory) -> Keys {
    Keys::beginning_with(directory.as_bytes())
}

fn reads(directory: &Directory) -> Vec<RequestOp> {
    let mut reads = match directory.queue() {
        None => Vec::new(),
        Some((queue, Reach::All)) => vec![Keys::beginning_with(queue).get()],
        Some((queue, Reach::Before(last))) => vec![Keys::beginning_with(queue).get_up_to(*last)],
        Some((queue, Reach::Last)) => vec![Keys::beginning_with(queue).get_newest(2)],
        // A barrier is in the directory.
        Some((queue, Reach::Keys(keys))) => {
            let keys = keys.iter().filter(|key| key.starts_with(queue));
            keys.map(|key| Keys::one(key).get()).collect()
        }
    };
    reads.push(all(directory).get());
    reads
}

/// Deletes a waiter's key and its barrier.
fn dequeue(directory: &Directory, waiter: Option<&KeyValue>) -> Vec<RequestOp> {
    let keys = waiter.iter().flat_map(|it| directory.waiter_keys(it.lease));
    keys.map(|key| Keys::one(&key).delete()).collect()
}

fn has_no_new_key(directory: &Directory, entries: &Entries) -> Compare {
    let waiters = entries.waiters.iter().map(|(stored, _)| stored);
    let keys = entries.all.iter().map(|it| &it.stored).chain(waiters);
    let newest = keys.map(|it| it.mod_revision).max();
    all(directory).are_not_newer_than(newest.unwrap_or(0))
}
