//! The crate redlock.

use redlock::RedLock;

use crate::client::{Client, Target};

/// redlock. Its calls block the thread.
#[derive(Clone)]
pub(crate) struct Redlock {
    manager: RedLock,
    ttl: usize,
}

impl Client for Redlock {
    /// The key, and its value.
    type Held = (Vec<u8>, Vec<u8>);

    fn name() -> String {
        "redlock".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self {
            manager: RedLock::new(target.urls()),
            ttl: usize::try_from(target.ttl_millis()).expect("a short time"),
        }
    }

    async fn take(&self, key: &str) -> Self::Held {
        let lock = self.manager.lock(key.as_bytes(), self.ttl);
        let lock = lock.expect("an answer").expect("granted");
        (lock.resource, lock.val)
    }

    async fn give_back(&self, (resource, val): Self::Held) {
        self.manager.unlock(&redlock::Lock {
            resource,
            val,
            validity_time: 0,
            lock_manager: &self.manager,
        });
    }
}
