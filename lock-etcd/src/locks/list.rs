//! Lists the locks that are held, a page of keys at a time.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use lock_core::Holder;
use lock_core::backend::kit::JobKeys;
use lock_core::backend::{BackendError, LockKey};

use super::Store;
use super::holders::AT_ONCE;
use super::kept::omit_overdue;
use crate::client::messages::{KeyValue, Range};
use crate::client::{Effect, Keys};
use crate::entry::Entries;

/// The number of keys that one request of a listing reads.
const PAGE: i64 = 256;

impl Store {
    pub(crate) async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let found = self.find(prefix, at_most).await?;
        let found = found.into_values().map(|(lock, keys)| {
            let entries = Entries::decode(&self.folder.directory(&lock), keys);
            (lock, entries)
        });
        let (found, mut locks) = (found.collect::<Vec<_>>(), Vec::new());
        for some in found.chunks(AT_ONCE) {
            let holders = try_join_all(some.iter().map(|(_, entries)| self.longest(entries)));
            let holders = some.iter().zip(holders.await?);
            locks.extend(holders.filter_map(|((lock, _), holder)| Some((lock.clone(), holder?))));
        }
        Ok(locks)
    }

    pub(crate) async fn list_jobs(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<LockKey>, BackendError> {
        let (mut page, mut jobs) = (self.first_page(prefix), JobKeys::new(prefix, at_most));
        loop {
            let found = self.client.call(page.clone(), Effect::None).await?;
            for stored in found.kvs {
                page.key = [stored.key.as_slice(), &[0]].concat();
                jobs.extend(self.folder.name_of(&stored.key));
            }
            if !found.more || jobs.is_full() {
                return Ok(jobs.finish());
            }
        }
    }

    fn first_page(&self, prefix: &str) -> Range {
        let keys = Keys::beginning_with(self.folder.beginning(prefix).as_bytes());
        Range {
            limit: PAGE,
            ..keys.range()
        }
    }

    /// The entries of `at_most` locks that begin with `prefix`, by their names.
    async fn find(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<BTreeMap<String, (LockKey, Vec<KeyValue>)>, BackendError> {
        let mut page = self.first_page(prefix);
        let mut locks = BTreeMap::new();
        loop {
            let found = self.client.call(page.clone(), Effect::None).await?;
            let term = found.term();
            for stored in found.kvs {
                page.key = [stored.key.as_slice(), &[0]].concat();
                let Some(lock) = self.folder.lock_of(&stored.key) else {
                    continue;
                };
                let mut entries = Entries::decode(&self.folder.directory(&lock), vec![stored]);
                omit_overdue(&mut entries, term);
                for entry in entries.all {
                    let name = lock.as_str().to_owned();
                    // The keys of one lock are adjacent.
                    if locks.len() == at_most && !locks.contains_key(&name) {
                        return Ok(locks);
                    }
                    let (_, keys) = locks.entry(name).or_insert((lock.clone(), Vec::new()));
                    keys.push(entry.stored);
                }
            }
            if !found.more {
                return Ok(locks);
            }
        }
    }
}
