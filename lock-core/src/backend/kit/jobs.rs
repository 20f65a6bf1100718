//! Finds jobs among the keys of a store.

use std::collections::BTreeMap;

use crate::types::key::LockKey;

/// Collects the result of [`ForceRelease::list_jobs`](crate::ForceRelease::list_jobs) from the keys
/// of a store's entries.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::backend::kit::JobKeys;
///
/// let mut jobs = JobKeys::new("shop:", 100);
/// jobs.extend(["shop:order:7", "shop:{shop:report}:fencelock:success"]);
/// let names: Vec<_> = jobs.finish().iter().map(|job| job.name().to_owned()).collect();
/// assert_eq!(names, ["report"]);
/// ```
#[derive(Debug)]
pub struct JobKeys {
    prefix: String,
    at_most: usize,
    /// By key and prefix: one key with two prefixes is two jobs.
    jobs: BTreeMap<(String, String), LockKey>,
}

impl JobKeys {
    /// The key of every entry that stores a job's state or history contains this text, so a store
    /// may skip all other keys.
    pub const MARK: &str = crate::types::key::HELPER_MARK;

    /// Collects at most `at_most` jobs whose entries have keys that start with `prefix`.
    #[must_use]
    pub fn new(prefix: &str, at_most: usize) -> Self {
        Self {
            prefix: prefix.to_owned(),
            at_most,
            jobs: BTreeMap::new(),
        }
    }

    /// Whether the store can stop its search.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.jobs.len() >= self.at_most
    }

    /// The keys of the jobs, sorted.
    #[must_use]
    pub fn finish(self) -> Vec<LockKey> {
        self.jobs.into_values().collect()
    }
}

/// Ignores each key that does not belong to a job.
impl<K: AsRef<str>> Extend<K> for JobKeys {
    fn extend<I: IntoIterator<Item = K>>(&mut self, keys: I) {
        for key in keys {
            let is_wanted = !self.is_full() && key.as_ref().starts_with(&self.prefix);
            if let Some(job) = LockKey::job_of(key.as_ref(), &self.prefix).filter(|_| is_wanted) {
                let order = (job.as_str().to_owned(), job.prefix().to_owned());
                self.jobs.insert(order, job);
            }
        }
    }
}
