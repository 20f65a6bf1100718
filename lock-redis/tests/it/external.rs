//! Connections that the application made itself.

use lock_redis::redis::aio::ConnectionManagerConfig;
use lock_redis::redis::{AsyncConnectionConfig, Client};
use lock_testkit::Gap;

use crate::suite::scale::a_hundred_waiters_do_not_delay_releases;
use crate::suite::support::fixture::{Deployed, Deployment, Networked};
use crate::suite::support::*;

#[tokio::test]
async fn external_connections_work() {
    let server = RedisServer::start();
    let client = Client::open(server.url()).unwrap();
    let (managed, multiplexed) = (managed(&client).await, multiplexed(&client).await);
    let own = Backend::from_client(client);
    for backend in [&multiplexed, &managed, &own] {
        round_trip(backend).await;
    }
    assert!(multiplexed.wakeups().is_none() && !multiplexed.capabilities().wakeups);
    assert!(managed.wakeups().is_none() && !managed.capabilities().resends);
    assert!(own.wakeups().is_some() && own.capabilities().wakeups);
    assert!(own.capabilities().any_runtime && !managed.capabilities().any_runtime);
}

#[tokio::test]
async fn a_hundred_waiters_on_one_connection_do_not_delay_its_releases() {
    let server = RedisServer::start();
    let client = Client::open(server.url()).unwrap();
    let backend = multiplexed(&client).await;
    let clients = [backend.clone(), backend].map(|it| Locks::new(it).with_options(lasting()));
    a_hundred_waiters_do_not_delay_releases(clients, async || sleep(500 * MS).await).await;
    // This one, and that of the test itself.
    eventually("two connections", async || connections(&server) == 2).await;
}

lock_testkit::deployment_cases!(Networked<Managed>: late_copies);

/// The default timeouts of the client are too short on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);

async fn managed(client: &Client) -> Backend {
    let config = ConnectionManagerConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let manager = client.get_connection_manager_with_config(config);
    Backend::from_manager(manager.await.unwrap())
}

async fn multiplexed(client: &Client) -> Backend {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    Backend::from_connection(connection.await.unwrap())
}

struct Managed;

impl Deployment for Managed {
    type Servers = RedisServer;
    const GAPS: &'static [Gap] = &[Gap::Order, Gap::SurvivesRestart, Gap::Wakeups];

    async fn client(urls: Vec<String>) -> Backend {
        managed(&Client::open(&*urls[0]).unwrap()).await
    }
}

struct Multiplexed;

impl Deployment for Multiplexed {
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

mod deployments {
    use super::*;

    mod a_manager {
        lock_testkit::conformance!(super::Deployed<super::Managed>);
    }

    mod a_multiplexed_connection {
        lock_testkit::conformance!(super::Deployed<super::Multiplexed>);
    }

    #[cfg(feature = "tls")]
    #[tokio::test]
    async fn the_certificates_of_an_external_client_are_used() {
        use lock_testkit::server::{Authority, RedisOptions};

        choose_provider();
        let authority = Authority::new();
        let server = RedisOptions::new().with_tls(authority.localhost()).start();
        let client =
            Client::build_with_tls(server.url(), trusting(&authority.certificate())).unwrap();
        round_trip(&Backend::from_client(client)).await;
    }
}
