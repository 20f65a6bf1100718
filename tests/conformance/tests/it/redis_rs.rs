//! One plain Redis server, with redis-rs.

use fixtures::redis::fixture::{Deployed, Deployment};
use fixtures::redis::{RedisServer, SECOND};
use lock_redis::RedisBackend;

struct Plain;

impl Deployment for Plain {
    type Backend = RedisBackend;
    type Servers = RedisServer;

    /// The default timeouts can be too short on a busy machine.
    async fn client(urls: Vec<String>) -> RedisBackend {
        let builder = RedisBackend::builder(&urls[0])
            .with_connect_timeout(20 * SECOND)
            .with_response_timeout(20 * SECOND);
        builder.connect().await.unwrap()
    }
}

lock_testkit::backend_tests!(fixture = Deployed<Plain>);
