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
pub(crate) mod rivals;
mod token_list;

use crate::client::{Again, Workload};

/// For workloads without contention.
pub(crate) fn uncontended(workload: &mut impl Workload) {
    workload.add::<raw::Redis>();
    workload.add::<Again<raw::Redis>>();
    workload.add::<ours::OnRedis>();
    workload.add::<raw::Fred>();
    workload.add::<ours::OnFred>();
    workload.add::<rivals::Rslock>();
    workload.add::<rivals::DistributedLock>();
}

/// For a guard that is dropped, beside releases that are awaited.
pub(crate) fn dropped(workload: &mut impl Workload) {
    workload.add::<raw::Redis>();
    workload.add::<ours::Dropped>();
    workload.add::<ours::OnRedis>();
    workload.add::<rivals::Rslock>();
}

/// For processes that ask for one key again at once.
pub(crate) fn lingering(workload: &mut impl Workload) {
    workload.add::<rivals::Rslock>();
    workload.add::<rivals::RslockEvery<10>>();
    workload.add::<ours::Lingering>();
}

/// For a lock over several servers.
pub(crate) fn quorum(workload: &mut impl Workload) {
    workload.add::<raw::RedisOnAll>();
    workload.add::<Again<raw::RedisOnAll>>();
    workload.add::<ours::OnQuorum<false>>();
    workload.add::<rivals::Rslock>();
    workload.add::<rivals::Redlock>();
}

/// For locks on PostgreSQL.
pub(crate) fn on_postgres(workload: &mut impl Workload) {
    workload.add::<postgres::Raw>();
    workload.add::<Again<postgres::Raw>>();
    workload.add::<ours::OnPostgres>();
    workload.add::<ours::OnPostgres<true>>();
    workload.add::<postgres::Advisory>();
    workload.add::<postgres::Advisory<true>>();
    workload.add::<postgres::DistributedLock>();
}

/// For many waiters of one key. The other libraries poll, so they take part with their defaults and
/// well tuned.
pub(crate) fn contended(workload: &mut impl Workload) {
    workload.add::<rivals::Rslock>();
    workload.add::<rivals::RslockEvery<10>>();
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
    workload.add::<rivals::DistributedLock>();
    workload.add::<rivals::DistributedLock<2>>();
    workload.add::<token_list::TokenList>();
}

/// For waiters of one key on several servers.
pub(crate) fn contended_on_quorum(workload: &mut impl Workload) {
    workload.add::<rivals::Rslock>();
    workload.add::<rivals::RslockEvery<10>>();
    workload.add::<ours::OnQuorum<false>>();
}

/// For waiters of one key on PostgreSQL. Each has a process, and so a session, of its own.
pub(crate) fn contended_on_postgres(workload: &mut impl Workload) {
    workload.add::<postgres::Advisory>();
    workload.add::<postgres::Advisory<true>>();
    workload.add::<ours::OnPostgres>();
    workload.add::<postgres::DistributedLock>();
}

/// For readers and a writer. rslock has no shared locks.
pub(crate) fn shared(workload: &mut impl Workload) {
    workload.add::<rivals::ReaderWriterLock>();
    workload.add::<rivals::ReaderWriterLock<2>>();
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
}

/// For one waiter behind one holder.
pub(crate) fn passed(workload: &mut impl Workload) {
    workload.add::<keeper::Notified>();
    workload.add::<Again<keeper::Notified>>();
    workload.add::<ours::OnRedis>();
    workload.add::<ours::OnFred>();
    workload.add::<rivals::Rslock>();
    workload.add::<rivals::RslockEvery<5>>();
    workload.add::<rivals::DistributedLock<2>>();
}

/// Contestants that keep keys for longer than their ttl.
pub(crate) fn renewing(workload: &mut impl Workload) {
    workload.add::<rivals::DistributedLock>();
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
    workload.add::<rivals::Rslock>();
    workload.add::<rivals::DistributedLock>();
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
