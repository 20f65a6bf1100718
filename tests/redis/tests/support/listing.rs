//! The locks that an operator sees.

use lock_core::ForceRelease;

use super::*;

/// The keys and fencing tokens of the locks that start with `prefix`.
pub async fn list(operator: &Backend, prefix: &str) -> Vec<(String, Option<u64>)> {
    let locks = operator.list(prefix, 1000).await.unwrap().into_iter();
    let row = |(key, holder): (LockKey, lock_core::Holder)| {
        assert!(holder.remaining.is_some(), "{key}");
        (key.as_str().to_owned(), holder.fencing.map(u64::from))
    };
    locks.map(row).collect()
}
