//! Clients and pools as an application makes them.

use lock_fred::fred::clients::{Client, Pool};
use lock_fred::fred::prelude::{Builder, ClientLike, Config, ReconnectPolicy};

use crate::support::fixture::Deployment;
use crate::support::*;

pub fn builder(url: &str) -> Builder {
    let mut builder = Builder::from_config(Config::from_url(url).unwrap());
    builder.set_policy(ReconnectPolicy::new_constant(0, 10));
    builder.with_performance_config(|performance| {
        performance.default_command_timeout = 10 * SECOND;
    });
    builder
}

/// A client that connects again, and sends what was under way up to three times, which is fred's
/// default.
pub async fn client(url: &str) -> Client {
    let client = builder(url).build().unwrap();
    client.init().await.unwrap();
    client
}

pub async fn pool(url: &str, size: usize) -> Pool {
    let pool = builder(url).build_pool(size).unwrap();
    pool.init().await.unwrap();
    pool
}

/// A client or a pool that the application made.
pub struct Given<const IS_POOL: bool>;

impl<const IS_POOL: bool> Deployment for Given<IS_POOL> {
    type Backend = Backend;
    type Servers = RedisServer;

    async fn client(urls: Vec<String>) -> Backend {
        let url = &urls[0];
        if IS_POOL {
            Backend::from_pool(&pool(url, 1).await).unwrap()
        } else {
            Backend::from_client(client(url).await).unwrap()
        }
    }
}
