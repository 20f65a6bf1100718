//! A lock under the service's own Redis key.

use async_trait::async_trait;
use fencelock::redis::{aio::MultiplexedConnection, cmd};

use super::{OldLock, Result};

const TTL_SECONDS: u32 = 30;

/// The key, and the value that the old processes expect in it.
#[derive(Debug)]
pub struct RedisKey {
    /// A connection to the server of the old processes.
    pub connection: MultiplexedConnection,
    /// It must differ from the key of the new lock, or the process would wait for itself.
    pub key: String,
    /// It must have a new random part for each hold, such as a UUID.
    pub value: String,
}

impl RedisKey {
    /// Sets the ttl if the key has our value. A ttl of 0 deletes the key.
    async fn expire(&self, seconds: u32) -> Result<bool> {
        let script = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
            return redis.call('EXPIRE', KEYS[1], ARGV[2])";
        let mut command = cmd("EVAL");
        command.arg((script, 1, &self.key, &self.value, seconds));
        Ok(command.query_async(&mut self.connection.clone()).await?)
    }
}

#[async_trait]
impl OldLock for RedisKey {
    async fn acquire(&self) -> Result<bool> {
        let mut command = cmd("SET");
        command.arg((&self.key, &self.value, "NX", "EX", TTL_SECONDS));
        Ok(command.query_async(&mut self.connection.clone()).await?)
    }

    async fn renew(&self) -> Result<bool> {
        self.expire(TTL_SECONDS).await
    }

    async fn release(&self) -> Result<()> {
        self.expire(0).await.map(drop)
    }
}
