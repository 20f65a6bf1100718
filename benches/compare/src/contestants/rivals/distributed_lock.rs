//! The crate distributed-lock on Redis.

use std::sync::Arc;
use std::time::Duration;

use distributed_lock_core::traits::{
    DistributedLock as _, DistributedReaderWriterLock as _, LockHandle as _, LockProvider as _,
    ReaderWriterLockProvider as _,
};
use distributed_lock_redis::{
    RedisLockHandle, RedisLockProvider, RedisReadLockHandle, RedisWriteLockHandle,
};
use fred_9::prelude::{Builder, ClientLike as _, RedisConfig};
use tokio::time::sleep;

use super::ReaderOrWriter;
use crate::client::{Client, Target};

/// The library has no default, because its `acquire` makes only one attempt on Redis.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Calls `try_acquire` until the lock is granted.
#[derive(Clone)]
pub(crate) struct DistributedLock {
    provider: Arc<RedisLockProvider>,
    retry_delay: Duration,
}

impl Client for DistributedLock {
    type Held = RedisLockHandle;

    const SENDS: &[&str] = &["set", "evalsha", "eval"];

    fn name() -> String {
        "distributed-lock".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let client = Builder::from_config(RedisConfig::from_url(&target.url).expect("a URL"))
            .with_connection_config(|config| config.tcp.nodelay = Some(target.has_nodelay))
            .build()
            .expect("a client");
        client.init().await.expect("a connection");
        let provider = RedisLockProvider::builder()
            .client(client)
            .expiry(target.ttl)
            // An attempt times out after the difference between the ttl and this time. The default
            // is 27 s for every ttl, which leaves no time with a short one.
            .min_validity(target.ttl * 9 / 10)
            .extension_cadence(target.ttl / 3);
        Self {
            provider: Arc::new(provider.build().await.expect("a provider")),
            retry_delay: target.retry_delay.unwrap_or(RETRY_DELAY),
        }
    }

    async fn take(&self, key: &str) -> RedisLockHandle {
        let lock = self.provider.create_lock(key);
        loop {
            if let Some(handle) = lock.try_acquire().await.expect("a response") {
                return handle;
            }
            sleep(self.retry_delay).await;
        }
    }

    async fn give_back(&self, handle: RedisLockHandle) {
        handle.release().await.expect("a response");
    }
}

/// Its read-write lock. The writer polls too, because `acquire_write` backs off for at least 50 ms.
#[derive(Clone)]
pub(crate) struct DistributedLockShared(DistributedLock);

impl Client for DistributedLockShared {
    type Held = ReaderOrWriter<RedisReadLockHandle, RedisWriteLockHandle>;

    fn name() -> String {
        DistributedLock::name()
    }

    async fn connect(target: &Target) -> Self {
        Self(DistributedLock::connect(target).await)
    }

    async fn take(&self, key: &str) -> Self::Held {
        let lock = self.0.provider.create_reader_writer_lock(key);
        loop {
            if let Some(handle) = lock.try_acquire_write().await.expect("a response") {
                return ReaderOrWriter::Writer(handle);
            }
            sleep(self.0.retry_delay).await;
        }
    }

    async fn take_shared(&self, key: &str) -> Self::Held {
        let lock = self.0.provider.create_reader_writer_lock(key);
        loop {
            if let Some(handle) = lock.try_acquire_read().await.expect("a response") {
                return ReaderOrWriter::Reader(handle);
            }
            sleep(self.0.retry_delay).await;
        }
    }

    async fn give_back(&self, held: Self::Held) {
        let released = match held {
            ReaderOrWriter::Reader(handle) => handle.release().await,
            ReaderOrWriter::Writer(handle) => handle.release().await,
        };
        released.expect("a response");
    }
}
