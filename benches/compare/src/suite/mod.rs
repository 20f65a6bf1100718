//! The workloads and their targets, in a file for each store.

pub(crate) mod entry;
#[cfg(feature = "etcd")]
mod etcd;
mod local;
#[cfg(feature = "mongodb")]
mod mongo;
#[cfg(feature = "mysql")]
mod mysql;
mod postgres;
mod quorum;
mod redis;

use self::entry::Entry;

pub(crate) fn entries() -> impl Iterator<Item = &'static Entry> {
    let stores = [
        redis::ENTRIES,
        quorum::ENTRIES,
        postgres::ENTRIES,
        #[cfg(feature = "etcd")]
        etcd::ENTRIES,
        #[cfg(feature = "mysql")]
        mysql::ENTRIES,
        #[cfg(feature = "mongodb")]
        mongo::ENTRIES,
        local::ENTRIES,
    ];
    stores.into_iter().flatten()
}
