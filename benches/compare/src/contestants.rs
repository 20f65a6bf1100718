//! Which contestants take part in which workload. The first one is the baseline for the others.

#[macro_use]
mod script;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
pub(crate) mod in_process;
pub(crate) mod keeper;
#[cfg(feature = "mongodb")]
pub(crate) mod mongo;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
pub(crate) mod ours;
pub(crate) mod postgres;
pub(crate) mod raw;
mod rivals;
mod token_list;
mod variants;

use self::rivals::{
    Distkit, DistkitShared, DistributedLock, DistributedLockShared, Redlock, Rlock, RlockShared,
    Rslock,
};
use self::variants::{Dropped, Tuned};
use crate::client::{Again, Workload};

/// For workloads without contention.
pub(crate) fn uncontended(workload: &mut impl Workload) {
    workload.add::<raw::Redis>();
    workload.add::<Again<raw::Redis>>();
    workload.add::<ours::OnRedis>();
    workload.add::<raw::Fred>();
    workload.add::<ours::OnFred>();
    workload.add::<Rslock>();
    workload.add::<DistributedLock>();
    workload.add::<Rlock>();
    workload.add::<Distkit>();
}

/// For many tasks without contention. Their requests overlap on one connection, where Nagle's
/// algorithm saves packets but delays requests, so the other libraries run with and without it.
pub(crate) fn concurrent(workload: &mut impl Workload) {
    uncontended(workload);
    workload.add::<Tuned<Rslock>>();
    workload.add::<Tuned<DistributedLock>>();
    workload.add::<Tuned<Rlock>>();
    workload.add::<Tuned<Distkit>>();
}

/// For guards that are dropped, beside releases that are awaited. A dropped guard of rslock or of
/// distributed-lock does not release its lock.
pub(crate) fn dropped(workload: &mut impl Workload) {
    workload.add::<raw::Redis>();
    workload.add::<Dropped<ours::OnRedis>>();
    workload.add::<ours::OnRedis>();
    workload.add::<Rslock>();
    workload.add::<Dropped<Tuned<Rlock>>>();
    workload.add::<Dropped<Tuned<Distkit>>>();
}

/// The other libraries on Redis poll. A long retry delay gives them the most grants, and a short
/// one the shortest waits, so they run with both.
fn polling(workload: &mut impl Workload) {
    workload.add::<Rslock>();
    workload.add::<Tuned<Rslock, 10>>();
    workload.add::<Tuned<Rslock, 2>>();
    workload.add::<DistributedLock>();
    workload.add::<Tuned<DistributedLock, 2>>();
    workload.add::<Rlock>();
    workload.add::<Tuned<Rlock, 2>>();
    workload.add::<Distkit>();
    workload.add::<Tuned<Distkit, 2>>();
}

/// For processes that ask for one key again at once.
pub(crate) fn lingering(workload: &mut impl Workload) {
    polling(workload);
    workload.add::<ours::Lingering>();
}

/// For a lock over several servers.
pub(crate) fn quorum(workload: &mut impl Workload) {
    workload.add::<raw::RedisOnAll>();
    workload.add::<Again<raw::RedisOnAll>>();
    workload.add::<ours::OnQuorum<false>>();
    workload.add::<Rslock>();
    workload.add::<Redlock>();
}

/// For locks on PostgreSQL.
pub(crate) fn on_postgres(workload: &mut impl Workload) {
    workload.add::<postgres::Raw>();
    workload.add::<Again<postgres::Raw>>();
    workload.add::<ours::OnPostgres>();
    workload.add::<postgres::Advisory>();
    workload.add::<postgres::Advisory<true>>();
    workload.add::<postgres::DistributedLock>();
}

/// For a guard that is dropped on PostgreSQL. distributed-lock must await its release.
pub(crate) fn dropped_on_postgres(workload: &mut impl Workload) {
    workload.add::<postgres::Raw>();
    workload.add::<Dropped<ours::OnPostgres>>();
    workload.add::<ours::OnPostgres>();
    workload.add::<postgres::DistributedLock>();
}

/// For 64 tasks on PostgreSQL, which exceed the default pool of distributed-lock.
pub(crate) fn concurrent_on_postgres(workload: &mut impl Workload) {
    on_postgres(workload);
    workload.add::<postgres::DistributedLock<64>>();
}

/// For many waiters of one key.
pub(crate) fn contended(workload: &mut impl Workload) {
    polling(workload);
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
    workload.add::<token_list::TokenList>();
}

/// For waiters of one key on several servers.
pub(crate) fn contended_on_quorum(workload: &mut impl Workload) {
    workload.add::<Rslock>();
    workload.add::<Tuned<Rslock, 10>>();
    workload.add::<Tuned<Rslock, 2>>();
    workload.add::<ours::OnQuorum<false>>();
}

/// For waiters of one key on PostgreSQL. Each has a process, and so a session, of its own.
pub(crate) fn contended_on_postgres(workload: &mut impl Workload) {
    workload.add::<postgres::Advisory>();
    workload.add::<postgres::Advisory<true>>();
    workload.add::<ours::OnPostgres>();
    workload.add::<postgres::DistributedLock>();
    workload.add::<postgres::DistributedLockWaiting>();
}

/// For readers and a writer. rslock has no shared locks.
pub(crate) fn shared(workload: &mut impl Workload) {
    workload.add::<DistributedLockShared>();
    workload.add::<Tuned<DistributedLockShared, 2>>();
    workload.add::<RlockShared>();
    workload.add::<Tuned<RlockShared, 2>>();
    workload.add::<DistkitShared>();
    workload.add::<Tuned<DistkitShared, 2>>();
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
}

/// For one waiter behind one holder.
pub(crate) fn passed(workload: &mut impl Workload) {
    workload.add::<keeper::Notified>();
    workload.add::<Again<keeper::Notified>>();
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
    workload.add::<Rslock>();
    workload.add::<Tuned<Rslock, 2>>();
    workload.add::<Tuned<DistributedLock, 2>>();
    workload.add::<Tuned<Rlock, 2>>();
    workload.add::<Tuned<Distkit, 2>>();
}

/// Contestants that keep keys for longer than their ttl.
pub(crate) fn renewing(workload: &mut impl Workload) {
    workload.add::<DistributedLock>();
    workload.add::<Rlock>();
    workload.add::<Distkit>();
    workload.add::<keeper::Renewed<false>>();
    workload.add::<keeper::Renewed<true>>();
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
}

/// Contestants that keep some state for each key that they hold.
pub(crate) fn held(workload: &mut impl Workload) {
    workload.add::<raw::Redis>();
    workload.add::<ours::OnRedisUnrenewed>();
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
    workload.add::<Rslock>();
    workload.add::<DistributedLock>();
    workload.add::<Rlock>();
    workload.add::<Distkit>();
}

/// For locks within one process.
pub(crate) fn in_process(workload: &mut impl Workload) {
    workload.add::<in_process::Lockable>();
    workload.add::<Again<in_process::Lockable>>();
    workload.add::<ours::InMemory>();
    workload.add::<in_process::KeyedLock>();
    workload.add::<in_process::KeyLock>();
    workload.add::<in_process::Plain>();
}
