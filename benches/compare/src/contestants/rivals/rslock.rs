//! The crate rslock. It renews a lock only in `using`, so this contestant has no renewal.

use std::time::Duration;

use rslock::{Lock, LockManager};

use super::redis_client;
use crate::client::{Client, Target};

/// rslock waits for a random time below its retry delay, which is 200 ms by default.
#[derive(Clone)]
pub(crate) struct Rslock {
    manager: LockManager,
    ttl: Duration,
}

impl Client for Rslock {
    type Held = Lock;

    const SENDS: &[&str] = &["set", "evalsha", "eval"];

    fn name() -> String {
        "rslock".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let urls = target.urls().into_iter();
        let clients = urls.map(|url| redis_client(url, target)).collect();
        let mut manager = LockManager::from_clients(clients);
        if let Some(delay) = target.retry_delay {
            manager.set_retry(u32::MAX, delay);
        }
        Self {
            manager,
            ttl: target.ttl,
        }
    }

    async fn take(&self, key: &str) -> Lock {
        let taken = self
            .manager
            .acquire_no_guard(key.as_bytes(), self.ttl)
            .await;
        taken.expect("granted")
    }

    async fn give_back(&self, lock: Lock) {
        self.manager.unlock(&lock).await;
    }
}
