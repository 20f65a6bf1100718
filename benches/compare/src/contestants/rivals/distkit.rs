//! The crate distkit, which renews its locks.
//!
//! Its waiting calls await a tick of tokio's timer before their first attempt, which takes up to a
//! millisecond. So each acquisition begins with the call that does not wait. If that call fails
//! with another error than a busy lock, the waiting call reports it.

use std::time::Duration;

use distkit::DistkitRedisKey;
use distkit::lock::{LockOptions, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use redis::aio::ConnectionManager;

use super::{ReaderOrWriter, connection_manager};
use crate::client::{Client, Target};

/// distkit's default retry delay is 50 ms.
#[derive(Clone)]
pub(crate) struct Distkit {
    connection: ConnectionManager,
    ttl: Duration,
    retry_delay: Option<Duration>,
}

impl Distkit {
    /// The options contain the owner, so each acquisition needs its own.
    fn options(&self, key: &str) -> LockOptions {
        // distkit rejects a key with a colon.
        let key = DistkitRedisKey::new_or_panic(key.replace(':', "."));
        let mut options = LockOptions::new(key, self.connection.clone());
        options.ttl = self.ttl;
        if let Some(delay) = self.retry_delay {
            options.retry_interval = delay;
        }
        options
    }
}

impl Client for Distkit {
    type Held = MutexGuard;

    const SENDS: &[&str] = &["set", "evalsha", "eval"];

    fn name() -> String {
        "distkit".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self {
            connection: connection_manager(target).await,
            ttl: target.ttl,
            retry_delay: target.retry_delay,
        }
    }

    async fn take(&self, key: &str) -> MutexGuard {
        let mutex = Mutex::new(self.options(key));
        match mutex.try_lock().await {
            Ok(guard) => guard,
            Err(_) => mutex.lock().await.expect("granted"),
        }
    }

    async fn give_back(&self, guard: MutexGuard) {
        guard.release().await.expect("a response");
    }
}

/// Its read-write lock, which prefers writers.
#[derive(Clone)]
pub(crate) struct DistkitShared(Distkit);

impl Client for DistkitShared {
    type Held = ReaderOrWriter<RwLockReadGuard, RwLockWriteGuard>;

    fn name() -> String {
        Distkit::name()
    }

    async fn connect(target: &Target) -> Self {
        Self(Distkit::connect(target).await)
    }

    async fn take(&self, key: &str) -> Self::Held {
        let lock = RwLock::new(self.0.options(key));
        ReaderOrWriter::Writer(match lock.try_write().await {
            Ok(guard) => guard,
            Err(_) => lock.write().await.expect("granted"),
        })
    }

    async fn take_shared(&self, key: &str) -> Self::Held {
        let lock = RwLock::new(self.0.options(key));
        ReaderOrWriter::Reader(match lock.try_read().await {
            Ok(guard) => guard,
            Err(_) => lock.read().await.expect("granted"),
        })
    }

    async fn give_back(&self, held: Self::Held) {
        let released = match held {
            ReaderOrWriter::Reader(guard) => guard.release().await,
            ReaderOrWriter::Writer(guard) => guard.release().await,
        };
        released.expect("a response");
    }
}
