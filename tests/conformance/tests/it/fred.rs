//! One plain Redis server, with fred.

use fixtures::redis::fixture::{Deployed, Deployment};
use fixtures::redis::{RedisServer, SECOND};
use lock_fred::FredBackend;

struct Plain;

impl Deployment for Plain {
    type Backend = FredBackend;
    type Servers = RedisServer;

    /// The default timeouts can be too short on a busy machine.
    async fn client(urls: Vec<String>) -> FredBackend {
        let builder = FredBackend::builder(&urls[0])
            .with_connect_timeout(20 * SECOND)
            .with_response_timeout(20 * SECOND);
        builder.connect().await.unwrap()
    }
}

lock_testkit::backend_tests!(fixture = Deployed<Plain>);
