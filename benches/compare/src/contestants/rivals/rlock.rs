//! The crate rlock, which renews its locks.

use rlock::AcquireOptions;
use rlock::async_lock::{RLock, RLockGuard, RReadLockGuard, RWriteLockGuard};

use super::{ReaderOrWriter, connection_manager};
use crate::client::{Client, Target};

/// rlock's default retry delay is 100 ms. Its `try_acquire` is no faster than its `acquire`.
#[derive(Clone)]
pub(crate) struct Rlock {
    manager: RLock,
    options: AcquireOptions,
}

impl Client for Rlock {
    type Held = RLockGuard;

    const SENDS: &[&str] = &["set", "evalsha", "eval"];

    fn name() -> String {
        "rlock".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let mut options = AcquireOptions::builder().ttl(target.ttl);
        if let Some(delay) = target.retry_delay {
            options = options.retry_interval(delay);
        }
        let manager = RLock::with_connection_manager(connection_manager(target).await).await;
        Self {
            manager: manager.expect("a manager"),
            options: options.build().expect("valid options"),
        }
    }

    async fn take(&self, key: &str) -> RLockGuard {
        let options = self.options.clone();
        let taken = self.manager.acquire_mutex_with_options(key, options).await;
        taken.expect("granted")
    }

    async fn give_back(&self, mut guard: RLockGuard) {
        guard.release().await.expect("a response");
    }
}

/// Its read-write lock, which prefers readers.
#[derive(Clone)]
pub(crate) struct RlockShared(Rlock);

impl Client for RlockShared {
    type Held = ReaderOrWriter<RReadLockGuard, RWriteLockGuard>;

    fn name() -> String {
        Rlock::name()
    }

    async fn connect(target: &Target) -> Self {
        Self(Rlock::connect(target).await)
    }

    async fn take(&self, key: &str) -> Self::Held {
        let Rlock { manager, options } = &self.0;
        let taken = manager.acquire_write_with_options(key, options.clone());
        ReaderOrWriter::Writer(taken.await.expect("granted"))
    }

    async fn take_shared(&self, key: &str) -> Self::Held {
        let Rlock { manager, options } = &self.0;
        let taken = manager.acquire_read_with_options(key, options.clone());
        ReaderOrWriter::Reader(taken.await.expect("granted"))
    }

    async fn give_back(&self, held: Self::Held) {
        let released = match held {
            ReaderOrWriter::Reader(mut guard) => guard.release().await,
            ReaderOrWriter::Writer(mut guard) => guard.release().await,
        };
        released.expect("a response");
    }
}
