//! Locking without poisoning.

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError};

/// Locks `mutex`, also after a thread has panicked while it held the mutex.
///
/// Destructors of guards lock mutexes while a panic unwinds, and a second panic would abort the
/// process. So the data behind `mutex` must be valid wherever a panic can occur.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    unpoisoned(mutex.lock())
}

/// Like [`lock`], for the other results that report poisoning.
pub(crate) fn unpoisoned<T>(result: LockResult<T>) -> T {
    result.unwrap_or_else(PoisonError::into_inner)
}
