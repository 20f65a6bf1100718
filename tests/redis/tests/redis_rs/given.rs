//! Connections as an application makes them.

use lock_redis::redis::aio::ConnectionManagerConfig;
use lock_redis::redis::{AsyncConnectionConfig, Client};
use lock_testkit::Gap;

use crate::support::fixture::Deployment;
use crate::support::*;

/// The default timeouts of the client are too short on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);

pub async fn managed(client: &Client) -> Backend {
    let config = ConnectionManagerConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let manager = client.get_connection_manager_with_config(config);
    Backend::from_manager(manager.await.unwrap())
}

pub async fn multiplexed(client: &Client) -> Backend {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    Backend::from_connection(connection.await.unwrap())
}

pub struct Managed;

impl Deployment for Managed {
    type Backend = Backend;
    type Servers = RedisServer;
    const GAPS: &'static [Gap] = &[Gap::Order, Gap::SurvivesRestart, Gap::Wakeups];

    async fn client(urls: Vec<String>) -> Backend {
        managed(&Client::open(&*urls[0]).unwrap()).await
    }
}

pub struct Multiplexed;

impl Deployment for Multiplexed {
    type Backend = Backend;
    type Servers = RedisServer;
    // The application replaces a broken connection, and knows whether it sends requests again.
    const GAPS: &'static [Gap] = &[
        Gap::Order,
        Gap::SurvivesRestart,
        Gap::SendsOnce,
        Gap::Wakeups,
        Gap::Restart,
        Gap::CutConnections,
    ];

    async fn client(urls: Vec<String>) -> Backend {
        multiplexed(&Client::open(&*urls[0]).unwrap()).await
    }
}
